package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// adoptedNote begins what the node adds to the configuration of an adopted server.
const adoptedNote = "# Added by aiondb-ha. The rest is as it was before."

// adopted checks and prepares a database that another server has made. The node itself connects as the
// superuser. Former replicas no longer come, so their slots would keep all WAL for ever.
const adopted = hasSuperuser + roles +
	"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'\n"

const hasSuperuser = `DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '` + process.AdminRole +
	`' AND rolsuper AND rolcanlogin) THEN RAISE 'there is no superuser ` + process.AdminRole +
	`: start the server, create it, and shut the server down'; END IF; END $$`

// Adoption is what the checks have found out about a directory.
type Adoption struct {
	From    string // without symbolic links
	Replica bool
	end     protocol.Position
	Config  string            // the path of postgresql.conf
	files   map[string]string // to write

	droppedKey string // see dropCertificate
}

// setting returns the value that a setting will have.
func (a Adoption) setting(name string) string {
	altered, loaded := a.files[alteredFile]
	if !loaded {
		altered, _ = conf.ReadFile(filepath.Join(a.From, alteredFile), 0, func(string) {}) // it need not exist
	}
	return conf.Setting(a.files[conf.MainFile]+"\n"+a.files[conf.File]+"\n"+altered, name)
}

// unset turns the settings whose names match a pattern into comments.
func (a Adoption) unset(names string) {
	line := regexp.MustCompile(`(?mi)^[ \t]*(` + names + `)[ \t=']`)
	for _, name := range []string{conf.MainFile, conf.File, alteredFile} {
		if text, there := a.files[name]; there {
			a.files[name] = line.ReplaceAllString(text, "# before the adoption: $0")
		}
	}
}

// write writes the files. postgresql.conf is the last, because it has the note.
func (a Adoption) write(owner files.Account) error {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(a.files)), func(name string) bool { return name == conf.MainFile })
	for _, name := range append(names, conf.MainFile) {
		if text, there := a.files[name]; there {
			if err := owner.WriteFile(filepath.Join(a.From, name), []byte(text)); err != nil {
				return err
			}
		}
	}
	return nil
}

// adopt takes over the data of a server that has been shut down, a primary or a replica. The directory
// moves to this node, so nothing is copied. Its configuration comes along, wherever it was.
//
// Every refusal comes before the first change. adopt can be repeated after a crash at any point.
func (st *Store) adopt(ctx context.Context, dir string) error {
	began := time.Now()
	a, err := CheckAdoption(ctx, st.Server.Home, dir, st.Look().Origin.From)
	if err != nil {
		return err
	}
	password, err := password(st.Server.Home)
	if err = cmp.Or(err, st.Server.CheckAddr(ctx), st.CheckReplaceable()); err != nil {
		return err
	}
	losses, begun := a.Losses(), Origin{From: a.From, Adopted: a.end, Separate: !a.Replica}
	if err := st.EditOrigin(func(o *Origin) { *o = begun }); err != nil {
		return err
	}
	if !a.Replica { // which gets this from its primary
		commands := fmt.Sprintf(adopted, password)
		// Its checkpoint must not remove WAL that replicas lack.
		if err := errors.Join(files.Remove(filepath.Join(a.From, process.PIDFile)),
			Alone(ctx, st.Server.Home, a.From, commands, "config_file", a.Config, "wal_keep_size", "1TB")); err != nil {
			return err
		}
	} else if err := removeSlots(physicalSlots(a.From)); err != nil { // Patroni keeps some on replicas, too
		return err
	}
	if err := a.write(st.Server.Account()); err != nil {
		return err
	} else if err := provideCertificate(ctx, st.Server.Home, a.From); err != nil {
		return err
	}
	if err := errors.Join(st.Server.Programs().SyncData(ctx, a.From), files.Remove(st.Server.Data())); err != nil {
		return err
	}
	if err := files.Rename(a.From, st.Server.Data()); err != nil {
		return err
	}
	st.Server.Log.Info("adopted a database", "from", a.From, "directory", st.Server.Data(), "took", time.Since(began))
	for _, loss := range losses {
		st.Server.Log.Warn(loss)
	}
	return st.reload()
}

var configOption = regexp.MustCompile(`"(?:--)?config[_-]file=([^"]*)"`)

// findConfig returns the main configuration file of a directory. Some distributions keep it elsewhere, and
// the server notes where.
func findConfig(from string) string {
	options, _ := os.ReadFile(filepath.Join(from, "postmaster.opts")) // a restored backup has none
	if found := configOption.FindSubmatch(options); found != nil && files.Exists(string(found[1])) {
		return string(found[1])
	}
	return filepath.Join(from, "postgresql.conf")
}

// adoptedFiles returns the configuration files for a directory, with what the node needs.
func adoptedFiles(home *process.Home, main string) (map[string]string, error) {
	text, err := conf.ReadFile(main, 0, func(string) {})
	if err != nil {
		return nil, fmt.Errorf("the configuration of the server: %w", err)
	}
	if strings.Contains(text, adoptedNote) {
		return nil, nil // by an attempt that was interrupted later
	}
	// A value of the operator comes later, and counts.
	adopted := map[string]string{"postgresql.conf": adoptedNote + "\nwal_keep_size = 512MB\n\n" + text + "\n"}
	for name, add := range map[string]string{
		"pg_hba.conf": conf.AccessRules + "local  all          " + process.AdminRole + "   peer map=aiondb_ha\n" +
			"host   replication  " + process.ReplicationRole + "  all  scram-sha-256\n" +
			"host   postgres     " + process.ReplicationRole + "  all  scram-sha-256\n",
		"pg_ident.conf": conf.Identities(home),
	} {
		path := conf.Setting(text, strings.TrimSuffix(strings.TrimPrefix(name, "pg_"), ".conf")+"_file")
		if path == "" || !files.Exists(path) { // Patroni writes full paths, which a restore outdates
			path = filepath.Join(filepath.Dir(main), name)
		}
		own, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
		add = adoptedNote + "\n" + add + "\n"
		adopted[name] = add + strings.TrimPrefix(string(own), add) // the first rule that matches counts
	}
	return adopted, nil
}

// CheckAdoption reports why the directory cannot be adopted now. begun is one whose adoption was interrupted.
func CheckAdoption(ctx context.Context, home *process.Home, dir, begun string) (a Adoption, err error) {
	if err := home.CheckVersion(dir); err != nil {
		return a, err
	}
	if a.From, err = filepath.EvalSymlinks(dir); err != nil {
		return a, err
	}
	if owner, err := files.OwnerOf(a.From); err != nil || owner.UID != home.Account().UID {
		return a, errors.Join(fmt.Errorf("it does not belong to user %s: run the node as its owner, or as root with "+
			"--pg-user", home.Account().Name), err)
	}
	fields, err := home.Control(ctx, a.From)
	if err != nil {
		return a, err
	}
	state := fields["Database cluster state"]
	a.Config, a.Replica = findConfig(a.From), state == "shut down in recovery" || state == "in archive recovery"
	a.files, err = adoptedFiles(home, a.Config)
	if filepath.Base(a.setting(keySetting)) == debianKey {
		a.dropCertificate()
	}
	faults := []error{err, checkMovable(a.From, home.Dir)}
	if pids := process.OfServer(a.From); len(pids) > 0 {
		faults = append(faults, fmt.Errorf("the server runs as process %d: shut it down, and keep it from starting again",
			slices.Min(pids)))
	} else if !strings.HasPrefix(state, "shut down") && (begun != a.From || a.Replica) {
		faults = append(faults, fmt.Errorf("the server was not shut down, its state is %q: start it, and shut it down",
			state))
	}
	if files.Exists(filepath.Join(a.From, "recovery.signal")) {
		faults = append(faults, errors.New("its restore is not finished, and a node would replay beyond the "+
			"recovery_target: start the server, promote it, and shut it down"))
	}
	if fields["wal_level setting"] == "minimal" || process.Number(fields["max_wal_senders setting"]) < 2 {
		faults = append(faults, errors.New("the server has run with wal_level = minimal or max_wal_senders below 2: set "+
			"them to replica and 10, start the server, and shut it down"))
	}
	end, err := (wal.NewTracker(a.From)).End()
	a.end = end.Position
	return a, errors.Join(append(faults, err)...)
}

// checkMovable reports why a data directory cannot be moved into home, or would not work there.
func checkMovable(from, home string) error {
	if strings.HasPrefix(home+"/", from+"/") {
		return errors.New("the data directory of the node is inside it: choose another one")
	}
	names, err := files.List(filepath.Join(from, "pg_tblspc"), "", "")
	if err != nil {
		return err
	}
	for _, name := range append(names, filepath.Join(from, WalLink)) {
		if place, err := os.Readlink(name); err == nil && (!filepath.IsAbs(place) || strings.HasPrefix(place, from+"/")) {
			return fmt.Errorf("the link %s would break when the directory moves: give it a full path outside of it", name)
		}
	}
	for !files.Exists(home) {
		home = filepath.Dir(home)
	}
	// A rename compares the mounts before it looks for the file, so nothing has to be moved for the answer.
	const absent = process.OwnPrefix + "absent"
	for _, dir := range []string{from, filepath.Dir(from)} {
		if errors.Is(syscall.Rename(filepath.Join(dir, absent), filepath.Join(home, absent)), syscall.EXDEV) {
			return fmt.Errorf("%s is on another file system or mount than %s: choose a data directory for this node on "+
				"the same one", dir, home)
		}
		if err := unix.Access(dir, unix.W_OK); err != nil {
			return fmt.Errorf("this node cannot write to %s: %w: give it to the user of the node, and under "+
				"systemd add it to ReadWritePaths", dir, err)
		}
	}
	return nil
}

// Losses describes what does not survive the adoption, from the files.
func (a Adoption) Losses() (losses []string) {
	physical := physicalSlots(a.From)
	slots, _ := files.List(filepath.Join(a.From, "pg_replslot"), "", "")
	for _, path := range slots {
		if slices.Contains(physical, path) {
			losses = append(losses, "the physical slot "+filepath.Base(path)+" is dropped")
		} else {
			losses = append(losses, "the logical slot "+filepath.Base(path)+" stays, but is lost in a failover unless "+
				"PostgreSQL 17 or later synchronizes it")
		}
	}
	unlogged := 0
	for _, pattern := range []string{"base/*/*_init", "pg_tblspc/*/*/*/*_init"} {
		found, _ := fs.Glob(os.DirFS(a.From), pattern) // the pattern is valid
		unlogged += len(found)
	}
	if unlogged > 0 && !a.Replica {
		losses = append(losses, fmt.Sprintf("unlogged tables, indexes and sequences (%d) are emptied by the adoption and "+
			"by every change of the primary: ALTER TABLE with SET LOGGED keeps their rows", unlogged))
	}
	return append(losses, a.lossesOfTLS()...)
}
