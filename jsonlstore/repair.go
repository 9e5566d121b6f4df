package jsonlstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// RepairResult describes what Repair did.
type RepairResult struct {
	RepairPlan
	Copies []string // paths of the copies of changed files
	After  Report   // state of the directory after the repair; empty if none was needed
}

// Repair makes a damaged state directory usable again. It removes the log from the
// first damage on and adapts the state file, as described by PlanRepair. Before it
// changes a file, it makes a copy next to it. New files get the owner and group of
// the old ones, as far as the process may.
//
// It locks the directory; the error wraps logstore.ErrInUse if a store has it open.
// If no repair is needed, it changes nothing. After a crash the directory is either
// repaired or still damaged; then call Repair again. Nothing is lost that has no
// copy.
//
// A repair loses entries that this node may have acknowledged. If possible, start
// the node with an empty directory instead.
func Repair(dir string, r RepairOptions, opts ...Option) (res RepairResult, err error) {
	o, seen, err := inspect(dir, opts, survey.Payloads)
	if err != nil {
		return res, err
	}
	// Without damage, do not even create a lock file.
	if res.RepairPlan, err = planRepair(seen, r); err != nil || !res.Needed() {
		return res, err
	}
	lock, err := lockDir(o.FS, dir, " (log repair)")
	if err != nil {
		return RepairResult{}, err
	}
	defer func() { err = errors.Join(err, lock.Undo()) }()
	sv, err := survey.Read(o, dir, survey.Request{Depth: survey.Payloads})
	if err != nil {
		return RepairResult{}, err
	}
	if res.RepairPlan, err = planRepair(sv, r); err != nil || !res.Needed() {
		return res, err
	}
	if !sv.SameDamage(seen) { // one faulty read must not remove entries
		return RepairResult{}, fmt.Errorf("%s: %w; stop the node first", dir, survey.ErrMoved)
	}
	if res.State.NeedsReset && !res.State.Reset {
		return res, fmt.Errorf("%s: %s: %w; nothing was changed", res.State.File, res.State.Problem, ErrNeedsReset)
	}
	if r.Now.IsZero() {
		r.Now = time.Now()
	}
	if err := (repairing{&res, o.FS, sv, r.Now.UTC().Format(copySuffix)}).apply(); err != nil {
		return res, err
	}
	if res.After, err = Verify(dir, opts...); err != nil {
		return res, fmt.Errorf("checking the repaired directory: %w", err)
	}
	if !res.After.OK() {
		return res, fmt.Errorf("the directory is still damaged after the repair: %w", res.After.Damage[0])
	}
	return res, nil
}

const (
	copySuffix = ".before-repair-20060102T150405Z" // ends the name of a copy; a layout for time.Format
	copyTemp   = ".before-repair.tmp"              // ends the name of a file while it is written
	maxCopies  = 100                               // with the same time
)

// repairing applies a plan to a locked directory.
type repairing struct {
	*RepairResult
	fs     vfs.FS
	found  *survey.Result
	suffix string // of the copies
}

// apply carries out the plan: first copies, then the state file, which must never
// claim more than the log contains, then the log. While it removes parts there is
// no open part, so Open fails. Deleted entries stay deleted: the state file loses
// their bounds only after the log has its new end.
func (r repairing) apply() error {
	if err := r.keepCopies(); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	next, was := r.State.next, cmp.Or(r.State.was, r.State.next)
	if next != nil {
		meanwhile := *next
		meanwhile.First, meanwhile.Cut = was.First, was.Cut
		if err := r.writeState(&meanwhile); err != nil {
			return err
		}
	}
	if err := r.cutLog(); err != nil {
		return fmt.Errorf("cutting the log in %s: %w", r.Log.File, err)
	}
	for _, x := range r.found.Parts {
		if r.Log.rebuilds(x) {
			_, err := logfile.WriteIndex(r.likeTheLog(), r.Dir, &x.Index)
			if err = r.synced(err); err != nil {
				return fmt.Errorf("rebuilding the index of %s: %w", x.Path, err)
			}
		}
	}
	if next != nil && (next.First != was.First || next.Cut != was.Cut) {
		if err := r.writeState(next); err != nil {
			return err
		}
	}
	if _, ok := r.found.Reaches(r.Log.KeptLast); !ok {
		return r.setAside(filepath.Join(r.Dir, logfile.ExpectedName))
	}
	return nil
}

// synced syncs the directory after a change, unless that has failed with err.
func (r repairing) synced(err error) error {
	if err != nil {
		return err
	}
	return r.fs.SyncDir(r.Dir)
}

// writeState replaces the state file. Then it removes the twin, which may have been the only valid state.
func (r repairing) writeState(st *statefile.State) error {
	path, text := r.State.File, bytes.NewReader(statefile.Encode(st))
	if err := fileutil.ReplaceFile(r.likeTheLog(), path, path+copyTemp, text, 0, text.Size()); err != nil {
		return fmt.Errorf("replacing %s: %w", path, err)
	}
	return r.synced(fileutil.RemoveIfThere(r.fs, path+fileutil.TempSuffix))
}

// cutLog removes everything from the log that is not kept.
func (r repairing) cutLog() error {
	l, open := &r.Log, r.found.LogPath()
	if l.Link != "" { // before the file is renamed or truncated
		if err := r.removePart(l.Link); err != nil {
			return err
		}
	}
	for _, path := range slices.Backward(l.Removed) { // the open part first
		if err := r.setAside(path); err != nil {
			return err
		}
	}
	switch {
	case l.DropBytes > 0:
		if err := r.copyFile(open, open+copyTemp, l.File, l.DropBytes, l.KeptBytes); err != nil || l.File == open {
			return err
		}
		return r.removePart(l.File) // the new open part has all of its remaining entries
	case l.Cut && len(r.found.All) > 0:
		if err := fileutil.TruncateFile(r.fs, l.File, l.KeptBytes, true); err != nil || l.File == open {
			return err
		}
		if err := r.removeIndex(l.File); err != nil {
			return err
		}
		return r.synced(r.fs.Rename(l.File, open))
	}
	return nil
}

// keepCopies copies the files that will change, if they exist. Removed parts need no copy, because
// they are renamed instead.
func (r repairing) keepCopies() error {
	var paths []string
	if r.Log.Cut || r.Log.DropBytes > 0 {
		paths = append(paths, r.Log.File)
	}
	paths = append(paths, r.Log.Indexes...)
	if r.State.next != nil && !r.State.Missing {
		paths = append(paths, r.State.File, r.State.File+fileutil.TempSuffix)
	}
	for _, path := range paths {
		info, err := r.fs.Stat(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = r.keep(path, func(name string) error { return r.copyFile(name, path+copyTemp, path, 0, info.SizeBytes) })
		}
		if err != nil {
			return fmt.Errorf("copying %s: %w", path, err)
		}
	}
	return nil
}

// keep calls save with an unused name for a copy of path.
func (r repairing) keep(path string, save func(name string) error) error {
	name := path + r.suffix
	for n := range maxCopies {
		_, err := r.fs.Stat(name)
		if err == nil {
			name = fmt.Sprintf("%s%s-%d", path, r.suffix, n+2)
			continue
		}
		if errors.Is(err, fs.ErrNotExist) {
			if err = save(name); err == nil {
				r.Copies = append(r.Copies, name)
			}
		}
		return err
	}
	return fmt.Errorf("%s and %d more copies exist already", path+r.suffix, maxCopies-1)
}

// copyFile gives path the bytes [from, to) of source.
func (r repairing) copyFile(path, temp, source string, from, to int64) error {
	src, err := r.fs.Open(source)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }()                 // read only
	access, err := fileutil.AccessOf(r.fs, r.Dir, src) // of the source, which may be a link to somebody else's file
	if err != nil {
		return err
	}
	return fileutil.ReplaceFile(access.OnNewFiles(r.fs), path, temp, src, from, to)
}

// likeTheLog returns a file system whose new files have the owner and the permissions of the log, or else of the
// state file.
func (r repairing) likeTheLog() vfs.FS {
	for _, path := range []string{r.found.LogPath(), r.Log.File, r.State.File} {
		if file, err := r.fs.Open(path); err == nil {
			access, err := fileutil.AccessOf(r.fs, r.Dir, file)
			if errors.Join(err, file.Close()) == nil {
				return access.OnNewFiles(r.fs)
			}
		}
	}
	return r.fs
}

// setAside renames a file to the name of a copy.
func (r repairing) setAside(path string) error {
	if err := r.keep(path, func(name string) error { return r.fs.Rename(path, name) }); err != nil {
		return fmt.Errorf("renaming %s to a copy: %w", path, err)
	}
	return r.synced(r.removeIndex(path))
}

func (r repairing) removePart(path string) error {
	return r.synced(errors.Join(r.removeIndex(path), fileutil.RemoveIfThere(r.fs, path)))
}

// removeIndex removes the index file of path, if that is a sealed part.
func (r repairing) removeIndex(path string) error {
	if first, ok := logfile.ParseName(filepath.Base(path), logfile.PartSuffix); ok {
		return fileutil.RemoveIfThere(r.fs, logfile.IndexPath(r.Dir, first))
	}
	return nil
}
