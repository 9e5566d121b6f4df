package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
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
	// partialPrefix begins the name of a copy that is not complete.
	partialPrefix = ".aiondb-ha-partial-"
	// trialCopies is how many times a copy needs the space of its database, because a server writes pages of its own.
	trialCopies = 2
	// discardedInfix is in the name that DB.Discard gives a Config.Dir.
	discardedInfix = ".discarded-"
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
// it is durable and checked. With Force it has what the node has, which may be stopped or cut off. A directory
// that DB.Discard has set aside needs no Force.
func (t Tool) Backup(ctx context.Context, dir, to string) (r Released, err error) {
	dir, r.To = resolve(dir), resolve(to)
	if end, err := End(dir); err != nil || end.LSN == 0 {
		return r, cmp.Or(err, fmt.Errorf("%s has no database of the engine aiondb", dir))
	}
	if exists(r.To) || within(r.To, dir) {
		return r, fmt.Errorf("%s exists, or lies among the node's files: give the backup a new name", r.To)
	}
	if t.Salvage && t.Bin == "" {
		return r, errors.New("a salvage needs the server's program, because only a start shows what it can read")
	}
	if strings.Contains(filepath.Base(dir), discardedInfix) {
		t.tell("this directory was set aside: the backup has its data, and not that of the running cluster", 0, 0)
	} else if !t.Force {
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
	t.reportPartials(parent)
	if need := trialCopies * still.Bytes(); lacksSpace(parent, need) {
		return fmt.Errorf("the copy may need %d MiB in %s: free space on that disk", need>>20+1, parent)
	}
	plain, err := os.MkdirTemp(parent, partialPrefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(plain)) }()
	write := func(rescue *mirror.Rescue) error {
		login, err := still.WritePlain(plain, rescue, t.watch(ctx, "copying", still.Bytes()))
		if r.Position, r.Role = still.End, login.User; err == nil {
			r.Checked, err = t.finishPlain(ctx, plain)
		}
		return err
	}
	if err = write(nil); t.Salvage && errors.Is(err, ErrCheckFailed) {
		var rescue *mirror.Rescue
		if rescue, err = salvage(write); err == nil {
			r.LeftOut = strings.Join(rescue.LeftOut, "\n")
		}
	}
	if err != nil {
		return err
	}
	return keep(plain)
}

// reportPartials names the temporary copies of other processes in parent. They stay, because the node that such a copy
// came from may be gone.
func (t Tool) reportPartials(parent string) {
	names, _ := fs.Glob(os.DirFS(parent), partialPrefix+"*") // the pattern is valid
	for _, name := range names {
		t.tell(fmt.Sprintf("keeping %q, the unfinished copy of another command: remove it if that command has ended",
			filepath.Join(parent, name)), 0, 0)
	}
}
