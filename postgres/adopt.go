package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// adoptedNote begins what the node adds to the configuration of an adopted server.
const adoptedNote = "# Added by aiondb-ha. The rest is as it was before."

// adopted checks and prepares a database that another server has made. The node itself connects as the
// superuser. Former replicas no longer come, so their slots would keep all WAL for ever.
const adopted = `
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '` + AdminRole + `' AND rolsuper AND rolcanlogin) ` +
	`THEN RAISE 'there is no superuser ` + AdminRole +
	`: start the server, create it, and shut the server down'; END IF; END $$` +
	roles + `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'
`

// adoption is what the checks have found out about a directory.
type adoption struct {
	from    string // without symbolic links
	replica bool
	end     protocol.Position
	config  string            // the path of postgresql.conf
	files   map[string]string // to write
}

// adopt takes over the data of a server that has been shut down, a primary or a replica. The directory
// moves to this node, so nothing is copied. Its configuration comes along, wherever it was.
//
// Every refusal comes before the first change. adopt can be repeated after a crash at any point.
func (st *store) adopt(ctx context.Context) error {
	began := time.Now()
	a, err := st.checkAdoption(ctx, st.look().origin.From)
	if err != nil {
		return err
	}
	password, err := st.password()
	if err = cmp.Or(err, st.checkAddr(ctx), st.checkReplaceable()); err != nil {
		return err
	}
	losses := a.losses()
	begun := origin{From: a.from, Adopted: a.end, Separate: !a.replica}
	if err := st.editOrigin(func(o *origin) { *o = begun }); err != nil {
		return err
	}
	if !a.replica { // which gets this from its primary
		commands := fmt.Sprintf(strings.TrimPrefix(adopted, "\n"), password)
		// Its checkpoint must not remove WAL that replicas lack.
		keep := parameter{"wal_keep_size", "1TB"}
		if err := errors.Join(files.Remove(filepath.Join(a.from, process.PIDFile)),
			st.alone(ctx, a.from, commands, parameter{"config_file", a.config}, keep)); err != nil {
			return err
		}
	} else if err := removeSlots(physicalSlots(a.from)); err != nil { // Patroni keeps some on replicas, too
		return err
	}
	for _, name := range []string{"pg_ident.conf", "pg_hba.conf", "postgresql.conf"} { // the last one has the note
		if text, there := a.files[name]; there {
			if err := st.account.WriteFile(filepath.Join(a.from, name), []byte(text)); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(st.programs.SyncData(ctx, a.from), files.Remove(st.path(dataDir))); err != nil {
		return err
	}
	if err := files.Rename(a.from, st.path(dataDir)); err != nil {
		return err
	}
	st.cfg.Logger.Info("adopted a database", "from", a.from, "directory", st.path(dataDir), "took", time.Since(began))
	for _, loss := range losses {
		st.cfg.Logger.Warn(loss)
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
func (s *server) adoptedFiles(main string) (map[string]string, error) {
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
		"pg_hba.conf": accessRules + "local  all          " + AdminRole + "   peer map=aiondb_ha\n" +
			"host   replication  " + replicationRole + "  all  scram-sha-256\n" +
			"host   postgres     " + replicationRole + "  all  scram-sha-256\n",
		"pg_ident.conf": s.identities(),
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
