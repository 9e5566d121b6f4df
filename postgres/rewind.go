package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rewind makes the data match a primary. pg_rewind copies what differs. diverges is where the WAL of the two
// begins to differ. cut is called before the data changes.
func (st *store) rewind(from *source, diverges protocol.LSN, cut func() error) (err error) {
	if err := from.checkpoint(); err != nil {
		return err
	}
	theirWAL, _ := from.query("", "SELECT pg_ls_dir('pg_wal', true, false)") // without it, pg_rewind copies all WAL
	own, err := st.saveBelongings()
	if err != nil {
		return err
	}
	if err := cut(); err != nil {
		return err
	}
	if control, err := wal.ReadControlHead(st.path(dataDir)); err != nil || !control.Clean() {
		return errors.Join(errors.New("PostgreSQL has not shut down cleanly, which pg_rewind needs"), err)
	}
	dir := st.path(rewindDir)
	if err := os.RemoveAll(dir); err != nil { // left by an attempt before the last copy
		return err
	}
	defer func() { err = errors.Join(err, st.reload()) }()
	if err := files.Rename(st.path(dataDir), dir); err != nil {
		return err
	}
	for name := range own.Files { // pg_rewind fails on a file that it cannot write
		if filepath.Ext(name) != ".conf" || own.Files[name].Link != "" {
			_ = os.Remove(filepath.Join(dir, name))
		} else if err := (belongings{Files: map[string]ownFile{name: own.Files[name]}}).restore(dir, st.account); err != nil {
			return err
		}
	}
	common := wal.HoldCommon(dir, st.path(commonDir), theirWAL, diverges)
	from.hidden.Store(&common)
	out, failed := st.programs.Command(from.target.current, "pg_rewind", "-D", dir, "--source-server="+from.conninfo,
		"--no-sync").CombinedOutput()
	if failed != nil {
		if failed = fmt.Errorf("pg_rewind: %w", process.CommandError(out, failed)); !untouched(string(out)) {
			return failed
		}
	}
	if err := errors.Join(common.Restore(dir), own.restore(dir, st.account)); err != nil {
		return err
	}
	if files.Exists(filepath.Join(dir, labelFile)) { // otherwise pg_rewind has changed nothing
		if err := errors.Join(st.setRejoinSource(from.target.epoch()), dropArchiveOrders(dir),
			st.editOrigin(func(o *origin) { o.Separate = false })); err != nil {
			return err
		}
	}
	if err := st.programs.SyncData(context.Background(), dir); err != nil {
		return err
	}
	if err := files.Rename(dir, st.path(dataDir)); err != nil {
		return err
	}
	return errors.Join(failed, files.Remove(st.path(belongingsFile)))
}

// sharesPlaces reports whether a tablespace or a linked pg_wal has directories that are no part of the data:
// those of another major version, or what was set aside. pg_rewind deletes all that the primary lacks.
func (s *server) sharesPlaces() bool {
	for link, place := range links(s.path(dataDir)) {
		own, _ := s.contents(link, place) // ReadDir reports the same error
		entries, err := os.ReadDir(place)
		if err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool {
			return e.IsDir() && e.Name() != stagingDir && !slices.Contains(own, filepath.Join(place, e.Name()))
		}) {
			return true
		}
	}
	return false
}

// untouched reports whether pg_rewind, which runs in the locale C, has certainly failed before any change.
func untouched(out string) bool {
	return !strings.Contains(out, "rewinding from") &&
		(strings.Contains(out, "connection to server") || strings.Contains(out, "could not find"))
}

// consistentAt reports whether a server that has replayed its WAL up to a position has consistent data.
func (s *server) consistentAt(ctx context.Context, replayed protocol.LSN) bool {
	if replayed == 0 {
		return false
	}
	fields, _ := s.control(ctx, s.path(dataDir)) // after an error, the next look decides
	needed := wal.LSNOrZero(fields["Minimum recovery ending location"])
	return needed != 0 && replayed >= needed
}
