package postgres

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// CheckAdoption is a dry run of the adoption of cfg.Adopt. It returns what would change or be lost, one
// sentence each, and the reason for a refusal. The server may still run. It uses only the fields Dir, Bin,
// User and Adopt, and leaves the data as it is.
func CheckAdoption(ctx context.Context, cfg Config) (changes []string, refusal error) {
	s, err := newServer(cfg)
	if err != nil {
		return nil, err
	}
	if s.hasData() || files.Exists(s.path(hadDataFile)) {
		return nil, fmt.Errorf("the node in %s has had data, so it adopts nothing: choose a new data directory", cfg.Dir)
	}
	a, err := s.checkAdoption(ctx, "")
	if a.config == "" {
		return nil, err
	}
	changes = []string{
		fmt.Sprintf("%s moves to %s", a.from, s.path(dataDir)),
		fmt.Sprintf("%s and the files that it names are copied there, with rules for the node in pg_hba.conf", a.config),
		"the node overrides addresses, synchronous_standby_names, restore_command and recovery targets",
	}
	if !a.replica {
		changes = append(changes, "the role "+replicationRole+" is created; the superuser "+AdminRole+" must exist")
	}
	return append(changes, a.losses()...), err
}

// checkAdoption reports why the directory cannot be adopted now. begun is one whose adoption was interrupted.
func (s *server) checkAdoption(ctx context.Context, begun string) (a adoption, err error) {
	if err := s.checkVersion(s.cfg.Adopt); err != nil {
		return a, err
	}
	if a.from, err = filepath.EvalSymlinks(s.cfg.Adopt); err != nil {
		return a, err
	}
	if owner, err := files.OwnerOf(a.from); err != nil || owner.UID != s.account.UID {
		return a, errors.Join(fmt.Errorf("it does not belong to user %s: run the node as its owner, or as root with "+
			"--pg-user", s.account.Name), err)
	}
	fields, err := s.control(ctx, a.from)
	if err != nil {
		return a, err
	}
	state := fields["Database cluster state"]
	a.config, a.replica = findConfig(a.from), state == "shut down in recovery" || state == "in archive recovery"
	a.files, err = s.adoptedFiles(a.config)
	faults := []error{err, checkMovable(a.from, s.cfg.Dir)}
	if pids := process.OfServer(a.from); len(pids) > 0 {
		faults = append(faults, fmt.Errorf("the server runs as process %d: shut it down, and keep it from starting again",
			slices.Min(pids)))
	} else if !strings.HasPrefix(state, "shut down") && (begun != a.from || a.replica) {
		faults = append(faults, fmt.Errorf("the server was not shut down, its state is %q: start it, and shut it down",
			state))
	}
	if files.Exists(filepath.Join(a.from, "recovery.signal")) {
		faults = append(faults, errors.New("its restore is not finished, and a node would replay beyond the "+
			"recovery_target: start the server, promote it, and shut it down"))
	}
	if fields["wal_level setting"] == "minimal" || number(fields["max_wal_senders setting"]) < 2 {
		faults = append(faults, errors.New("the server has run with wal_level = minimal or max_wal_senders below 2: set "+
			"them to replica and 10, start the server, and shut it down"))
	}
	end, err := (wal.NewTracker(a.from)).End()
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
	for _, name := range append(names, filepath.Join(from, walLink)) {
		if place, err := os.Readlink(name); err == nil && (!filepath.IsAbs(place) || strings.HasPrefix(place, from+"/")) {
			return fmt.Errorf("the link %s would break when the directory moves: give it a full path outside of it", name)
		}
	}
	for !files.Exists(home) {
		home = filepath.Dir(home)
	}
	// A rename compares the mounts before it looks for the file, so nothing has to be moved for the answer.
	const absent = ownPrefix + "absent"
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

// losses describes what does not survive the adoption, from the files.
func (a adoption) losses() (losses []string) {
	physical := physicalSlots(a.from)
	slots, _ := files.List(filepath.Join(a.from, "pg_replslot"), "", "")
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
		found, _ := fs.Glob(os.DirFS(a.from), pattern) // the pattern is valid
		unlogged += len(found)
	}
	if unlogged > 0 && !a.replica {
		losses = append(losses, fmt.Sprintf("unlogged tables, indexes and sequences (%d) are emptied by the adoption and "+
			"by every change of the primary: ALTER TABLE with SET LOGGED keeps their rows", unlogged))
	}
	return losses
}
