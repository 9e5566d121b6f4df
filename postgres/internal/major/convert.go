package major

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxJobs bounds the databases that pg_upgrade works on at once.
const maxJobs = 8

// convert builds the new data and its manifest from the data of a sealed primary, and returns its system identifier.
func (u *Upgrader) convert(ctx context.Context, o upgrade.Order) (string, error) {
	home := u.Server.Home
	if u.Role.Look().Sealed != o.End {
		return "", errors.New("it was restarted during the conversion")
	}
	if err := u.Archive.Flush(ctx); err != nil {
		return "", err
	}
	b, err := newBench(home, o)
	if err != nil {
		return "", err
	}
	stopped, err := stampFiles(home)
	if err != nil {
		return "", err
	}
	s, err := beginStaging(home, o.Version)
	if err != nil {
		return "", err
	}
	// The checkpoints of the old server must not remove WAL that the archive or a replica lacks if the upgrade goes back.
	err = b.pgUpgrade(ctx, oldPort, append(b.private(home.Data()), "wal_keep_size", "1TB"), "--no-sync",
		"--jobs="+strconv.Itoa(min(runtime.NumCPU(), maxJobs)))
	if err := errors.Join(err, Repair(u.Server)); err != nil {
		return "", err
	}
	old, err := u.Store.WAL.End()
	if err != nil {
		return "", err
	}
	if err := b.continueTimeline(ctx, old); err != nil {
		return "", err
	}
	control, err := home.Control(ctx, home.Data())
	if err := errors.Join(err, b.tryDirectory(ctx)); err != nil {
		return "", err
	}
	s.New = wal.SystemOf(b.dir)
	pageSize := int64(cmp.Or(process.Number(control["Database block size"]), wal.PageSize))
	if err := writeManifest(home, o.Version, s.New, stopped, pageSize); err != nil {
		return "", fmt.Errorf("list the new files: %w", err)
	}
	if err := b.in.SyncData(ctx, b.dir); err != nil {
		return "", err
	}
	return s.New, home.Save(stagingFile, s)
}

// continueTimeline moves the new data from timeline 1 behind the end of the old WAL. So positions only grow, and no
// file in the archive gets a name twice.
func (b *bench) continueTimeline(ctx context.Context, old wal.End) error {
	slots, err := b.takeSlots(ctx)
	if err != nil {
		return err
	}
	w, err := wal.Open(b.home.Data())
	if err != nil {
		return err
	}
	first := w.File(old.Timeline, old.LSN+protocol.LSN(w.SegmentSize)) // at least
	if _, err := b.in.Run(ctx, "pg_resetwal", "-l", filepath.Base(first), b.dir); err != nil {
		return err
	}
	histories, err := files.List(w.Path, "", ".history")
	for _, path := range histories {
		err = errors.Join(err, b.in.Account.CopyFile(path, filepath.Join(b.dir, "pg_wal", filepath.Base(path))))
	}
	if err != nil {
		return err
	}
	// pg_resetwal leaves wal_level = minimal in the control file, which a replica refuses. A start corrects that.
	if err := b.serve(ctx, func() error { return b.createSlots(ctx, slots) }); err != nil {
		return err
	}
	end, err := wal.NewTracker(b.dir).End()
	if err == nil && (end.Timeline != old.Timeline || end.LSN <= old.LSN) {
		err = fmt.Errorf("the new WAL ends at %s, which does not continue %s", end.Position, old.Position)
	}
	return errors.Join(err, files.Remove(filepath.Join(b.dir, "postmaster.opts"))) // it would look like a start by hand
}

// takeSlots removes the logical slots that pg_upgrade has carried over, and returns them. They need WAL that
// pg_resetwal removes. pg_upgrade has checked that their consumers have read everything.
func (b *bench) takeSlots(ctx context.Context) (slots [][]string, _ error) {
	paths, err := files.List(filepath.Join(b.dir, "pg_replslot"), "", "")
	if err != nil || len(paths) == 0 {
		return nil, err
	}
	err = b.serve(ctx, func() (err error) {
		slots, err = b.query(ctx, "template1", `SELECT database, format(
			'SELECT pg_create_logical_replication_slot(%L, %L, false, %L, %L)', slot_name, plugin, two_phase, failover)
			FROM pg_replication_slots WHERE slot_type = 'logical'`)
		return err
	})
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return slots, err
}

func (b *bench) createSlots(ctx context.Context, slots [][]string) error {
	for _, slot := range slots {
		if _, err := b.query(ctx, slot[0], slot[1]); err != nil {
			return fmt.Errorf("create a logical slot in the database %q: %w", slot[0], err)
		}
	}
	return nil
}
