package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/logstore"
)

// PartialSuffix is appended to the name of a target until the target is complete
// and verified. A file or directory with this suffix was left by an interrupted
// migration.
const PartialSuffix = ".partial"

// ErrTargetExists is wrapped if there is something at the target's path. Run
// neither extends nor replaces an existing log.
var ErrTargetExists = errors.New("the target exists")

// Phase is a phase of a migration.
type Phase string

// The phases in order.
const (
	Copying   Phase = "copying"
	Comparing Phase = "comparing"
)

// Options configure Run. The zero value copies everything with the defaults.
type Options struct {
	// From skips the entries before this index; see logstore.CopyOptions.
	From uint64

	// BatchBytes is how much payload is copied at a time; 0 means
	// logstore.DefaultCopyBatchBytes.
	BatchBytes int

	// Progress, if not nil, is called after every batch, in the caller's goroutine.
	Progress func(Phase, logstore.CopyProgress)
}

// Run copies the log and the stable values at from to a new store at to. Then it
// reopens the copy read-only and compares every entry and every value with the
// source. Until then the copy is named to.Path + PartialSuffix, so that an
// incomplete target never has the final name. After an interruption, call Run
// again: it resumes the copy, or starts over if the partial copy is unusable.
//
// Run does not change the source, and locks out writers meanwhile. Errors wrap
// logstore.ErrInUse if the source is in use, logstore.ErrCorrupt if it is damaged,
// logstore.ErrHole, or ErrTargetExists.
func Run(ctx context.Context, from, to Location, o Options) (report logstore.CopyReport, err error) {
	partial := filepath.Clean(to.Path) + PartialSuffix
	if err := cmp.Or(checkLocation("source", from), checkLocation("target", to), checkOutside(from.Path, partial),
		ctx.Err()); err != nil {
		return report, err
	}
	src, err := from.Kind.OpenSource(from.Path)
	if err != nil {
		return report, fmt.Errorf("opening the source %s: %w", from, err)
	}
	defer func() { err = errors.Join(err, src.Close()) }()
	if err := checkTarget(to.Path); err != nil {
		return report, err
	}
	if err := durable.MkdirAll(filepath.Dir(filepath.Clean(to.Path))); err != nil {
		return report, fmt.Errorf("creating the directory for %s: %w", to, err)
	}
	m := migration{ctx: ctx, src: src, to: to, partial: partial, o: o}
	_, statErr := os.Lstat(m.partial)
	leftover := statErr == nil
	for {
		report, err = m.run()
		useless := errors.Is(err, logstore.ErrDiffers) || errors.Is(err, logstore.ErrCorrupt) ||
			errors.Is(err, logstore.ErrHole) || errors.Is(err, errUseless)
		if useless {
			err = errors.Join(err, m.discard())
		}
		if !useless || !leftover {
			return report, err
		}
		leftover = false // discarded: start over
	}
}

// run creates the target or completes a partial one.
func (m *migration) run() (logstore.CopyReport, error) {
	report, err := m.copy()
	if err == nil {
		err = m.compare()
	}
	if err == nil {
		err = m.finish()
	}
	return report, err
}

// checkLocation returns an error unless l names a store on disk.
func checkLocation(role string, l Location) error {
	switch {
	case l.Kind.OpenSource == nil && l.Kind.Name == "":
		return fmt.Errorf("the %s has no kind: set Location.Kind, for example to migrate.JSONL()", role)
	case l.Kind.OpenSource == nil:
		return fmt.Errorf("a store of the kind %s cannot be migrated, because it is not on disk", l.Kind.Name)
	case l.Path == "":
		return fmt.Errorf("the %s has no path: set Location.Path", role)
	}
	return nil
}

// checkOutside rejects a source at or below the path of the partial copy, which Run may remove.
func checkOutside(source, partial string) error {
	at, absErr := filepath.Abs(source)
	at, linkErr := filepath.EvalSymlinks(at)
	doomed, statErr := os.Stat(partial)
	for exist := errors.Join(absErr, linkErr, statErr) == nil; exist && at != filepath.Dir(at); at = filepath.Dir(at) {
		if info, err := os.Stat(at); err == nil && os.SameFile(info, doomed) {
			return fmt.Errorf("the source %s is where the unfinished copy would be, %s: choose another target", source, partial)
		}
	}
	return nil
}

// checkTarget returns an error unless path does not exist or is an empty directory.
func checkTarget(path string) error {
	entries, err := os.ReadDir(path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(entries) == 0:
		return nil
	case err == nil:
		return fmt.Errorf("%w: the directory %s is not empty; choose another path, or move it away", ErrTargetExists, path)
	}
	if _, statErr := os.Stat(path); statErr == nil {
		return fmt.Errorf("%w: %s; choose another path, or move it away", ErrTargetExists, path)
	}
	return err
}

type migration struct {
	ctx     context.Context
	src     logstore.Source
	to      Location
	partial string
	o       Options
}

// errUseless means that a partial target cannot be opened.
var errUseless = errors.New("the partial copy of an interrupted migration cannot be opened")

func (m *migration) options(p Phase) logstore.CopyOptions {
	o := logstore.CopyOptions{From: m.o.From, BatchBytes: m.o.BatchBytes}
	if m.o.Progress != nil {
		o.Progress = func(c logstore.CopyProgress) { m.o.Progress(p, c) }
	}
	return o
}

func (m *migration) copy() (report logstore.CopyReport, err error) {
	open := m.to.Kind.Open
	if m.to.Kind.OpenFast != nil {
		open = m.to.Kind.OpenFast
	}
	_, statErr := os.Stat(m.partial)
	dst, err := open(m.partial)
	if err != nil {
		if statErr == nil && !errors.Is(err, logstore.ErrInUse) {
			err = errors.Join(errUseless, err)
		}
		return report, fmt.Errorf("opening %s: %w", m.partial, err)
	}
	defer func() { err = errors.Join(err, dst.Close()) }()
	return logstore.Copy(m.ctx, dst, m.src, m.options(Copying))
}

// compare reopens the copy and compares it with the source.
func (m *migration) compare() (err error) {
	copied, err := m.to.Kind.OpenSource(m.partial)
	if err != nil {
		return fmt.Errorf("opening %s to compare it: %w", m.partial, err)
	}
	defer func() { err = errors.Join(err, copied.Close()) }()
	_, err = logstore.Compare(m.ctx, copied, m.src, m.options(Comparing))
	return err
}

// discard removes a partial target. It refuses to remove anything else.
func (m *migration) discard() error {
	if _, err := os.Lstat(m.partial); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if info, err := os.Lstat(m.partial); err != nil || (!info.Mode().IsRegular() && !m.to.Kind.Matches(m.partial)) {
		return fmt.Errorf("%s exists, but is not from an interrupted migration; move it away", m.partial)
	}
	return os.RemoveAll(m.partial)
}

func (m *migration) finish() error {
	if err := checkTarget(m.to.Path); err != nil { // a program may have started on it during the copy
		return err
	}
	// Not every system replaces an empty directory in a rename.
	if err := os.Remove(m.to.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.Rename(m.partial, m.to.Path)
}
