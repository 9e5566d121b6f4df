package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/replog"
)

const (
	// currentName is an empty file in Config.Dir. The node has every write that was acknowledged before its time.
	currentName = "current-as-of"
	// currentPatience is how long a backup waits for that time to pass its own beginning.
	currentPatience = 3 * pace.Patience
)

// ErrNotCurrent is wrapped by the error of a backup from a node that may lack acknowledged writes.
var ErrNotCurrent = errors.New("the node does not confirm that it has all acknowledged writes")

// noteCurrent sets the time of the file currentName. If that fails, a backup only asks for force.
func (db *DB) noteCurrent() {
	now, path := time.Now(), filepath.Join(db.cfg.Dir, currentName)
	age, err := db.log.Age()
	if err != nil || age == replog.AgeUnknown {
		return
	}
	date := func(path string) error { return os.Chtimes(path, time.Time{}, now.Add(-age)) }
	if next := path + durable.TempSuffix; errors.Is(date(path), fs.ErrNotExist) &&
		os.WriteFile(next, nil, 0o600) == nil && date(next) == nil {
		_ = os.Rename(next, path)
	}
}

// awaitCurrent returns when the node in dir has every write that was acknowledged before the call.
func (t Tool) awaitCurrent(ctx context.Context, dir string) error {
	began := time.Now()
	t.tell("waiting until the node has all acknowledged writes", 0, 0)
	for {
		info, err := os.Stat(filepath.Join(dir, currentName))
		switch {
		case err == nil && info.ModTime().After(began) && !info.ModTime().After(time.Now()):
			return nil
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return err
		case time.Since(began) > cmp.Or(t.patience, currentPatience):
			return fmt.Errorf("%w: it is stopped, cut off, far behind, or of an earlier release", ErrNotCurrent)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(maintenanceInterval):
		}
	}
}

// Backup writes the database of the running node in dir to a new data directory, for an adoption or a lone server.
// It only reads dir. The result has every write that was acknowledged before the call, and gets its name only when
// it is durable and checked. With Force it has what the node has, which may be stopped or cut off.
func (t Tool) Backup(ctx context.Context, dir, to string) (r Released, err error) {
	dir, r.To = resolve(dir), resolve(to)
	if end, err := End(dir); err != nil || end.LSN == 0 {
		return r, cmp.Or(err, fmt.Errorf("%s has no database of the engine aiondb", dir))
	}
	if exists(r.To) || within(r.To, dir) {
		return r, fmt.Errorf("%s exists, or lies among the node's files: give the backup a new name", r.To)
	}
	if !t.Force {
		if err := t.awaitCurrent(ctx, dir); err != nil {
			return r, err
		}
	}
	still, err := mirror.Peek(dir)
	if err != nil {
		return r, err
	}
	defer still.Close()
	if err := durable.MkdirAll(filepath.Dir(r.To)); err != nil {
		return r, err
	}
	err = t.writeCopy(ctx, still, filepath.Dir(r.To), &r, func(plain string) error { return durable.Rename(plain, r.To) })
	return r, err
}

// writeCopy writes a temporary directory for a lone server in parent, checks it, and offers it to keep.
func (t Tool) writeCopy(ctx context.Context, still *mirror.Still, parent string, r *Released,
	keep func(plain string) error) (err error) {
	const copies = 2 // a server writes pages of its own
	if need := copies * still.Bytes(); lacksSpace(parent, need) {
		return fmt.Errorf("the copy may need %d MiB in %s: free space on that disk", need>>20+1, parent)
	}
	plain, err := os.MkdirTemp(parent, ".aiondb-ha-partial-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(plain)) }()
	login, err := still.WritePlain(plain, t.watch(ctx, "copying", still.Bytes()))
	if err != nil {
		return err
	}
	r.Position, r.Role = still.End, login.User
	if r.Checked, err = t.finishPlain(ctx, plain); err != nil {
		return err
	}
	return keep(plain)
}
