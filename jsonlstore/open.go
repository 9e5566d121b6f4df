package jsonlstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Open opens the state directory dir exclusively and creates it if it does not
// exist. It removes what a crash left unfinished and keeps every acknowledged
// entry.
//
// Errors wrap logstore.ErrInUse if another store has the directory open,
// logstore.ErrCorrupt if acknowledged data may be damaged, or the error of the file
// system. After an error, the directory is unchanged.
func Open(dir string, opts ...Option) (*Store, error) {
	o, err := collect(opts)
	if err != nil {
		return nil, err
	}
	if dir == "" {
		return nil, errors.New("opening the log store: the name of the state directory is empty")
	}
	op := opening{s: &Store{
		dir: filepath.Clean(dir), fs: o.fs, logger: o.logger, rules: o.rules, room: o.room, metrics: newMetricKeys(),
	}}
	op.s.flight.epoch = time.Now()
	op.s.partBytes, op.s.sealAt = o.partBytes, o.partBytes
	op.s.cache = &partCache{fs: o.fs, dir: op.s.dir, logger: o.logger, rules: o.rules, limit: o.loadedParts}
	if err := op.run(); err != nil {
		if undoErr := op.undo(); undoErr != nil {
			err = fmt.Errorf("%w (and its changes could not be undone: %w)", err, undoErr)
		}
		return nil, err
	}
	if op.newFile && op.newState {
		op.s.warnIfUnmigrated()
	}
	return op.s, nil
}

// opening is an Open in progress. All steps before recover only read, except for
// new files and directories, which undo removes.
type opening struct {
	s       *Store
	made    []string // created directories, in order
	lock    vfs.Lock
	file    vfs.File // the log
	newFile bool

	loaded   loadedState
	state    *stableState
	newState bool // there was no state file
	log      snapshot
	scan     scanner
	torn     *TornTail
	maxTerm  uint64 // highest term of all entries

	sealed  []part // existing sealed parts
	hasOpen bool   // the open part exists
	openAt  string // path of the current or future open part

	useless []string      // paths of files to remove
	rebuilt []*partIndex  // index files to write
	roomy   []*sealedPart // sealed parts with spaces at the end, to truncate
}

func (op *opening) run() error {
	for _, step := range []func() error{
		op.makeDir, op.takeLock, op.readState, op.listParts, op.openLog, op.readLog, op.readParts, op.compare,
		op.compareExpected, op.recover, op.finishState,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	s := op.s
	s.lock = op.lock
	s.maxTerm = op.maxTerm
	s.snap.Store(&op.log)
	s.staged.Store(op.log.commit)
	if err := errors.Join(s.unmark(), s.trimOpenPart(nil)); err != nil {
		return op.unwritable(err)
	}
	s.watchFiles()
	return nil
}

// undo removes what a failed Open created.
func (op *opening) undo() error {
	var errs []error
	if op.file != nil {
		errs = append(errs, op.file.Close())
	}
	op.s.closeStateFiles()
	if op.newState {
		errs = append(errs, removeIfThere(op.s.fs, op.s.statePath()))
	}
	if op.newFile {
		errs = append(errs, removeIfThere(op.s.fs, op.s.logPath()))
	}
	if op.lock != nil {
		errs = append(errs, op.lock.Undo())
	}
	for i := len(op.made) - 1; i >= 0; i-- {
		// It is not empty if the store of another node has been created in it meanwhile.
		if err := removeIfThere(op.s.fs, op.made[i]); !errors.Is(err, fs.ErrExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// makeDir creates the directory and its parents, and syncs each.
func (op *opening) makeDir() error {
	s := op.s
	var missing []string
	for at := s.dir; ; at = filepath.Dir(at) {
		info, err := s.fs.Stat(at)
		if err == nil {
			if !info.Mode.IsDir() {
				return notADirectory(s.fs, s.dir, at)
			}
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || at == filepath.Dir(at) {
			return fmt.Errorf("state directory %s: %w", s.dir, err)
		}
		missing = append(missing, at)
	}
	for i := len(missing) - 1; i >= 0; i-- {
		name := missing[i]
		if err := s.fs.Mkdir(name, dirPerm); err == nil {
			op.made = append(op.made, name)
		} else if !errors.Is(err, fs.ErrExist) { // another node on this machine may start at the same time
			return op.unwritable(err)
		}
		if err := s.fs.SyncDir(filepath.Dir(name)); err != nil {
			return op.unwritable(err)
		}
	}
	return nil
}

// unwritable adds advice to the error of a write in the directory.
func (op *opening) unwritable(err error) error {
	return fmt.Errorf("cannot write to the state directory %s: %w; check its permissions, or choose another directory",
		op.s.dir, err)
}

func (op *opening) takeLock() error {
	s := op.s
	lock, err := s.fs.Lock(filepath.Join(s.dir, LockFile), fmt.Sprintf("pid %d", os.Getpid()))
	var locked *vfs.LockedError
	switch {
	case errors.As(err, &locked):
		return &logstore.InUseError{Dir: s.dir, Holder: locked.Holder}
	case err != nil:
		return op.unwritable(err)
	}
	op.lock = lock
	return nil
}

func (op *opening) readState() (err error) {
	op.loaded, err = loadState(op.s.fs, op.s.statePath())
	op.state = op.loaded.st
	return err
}

// openLog opens the open part, or creates it if there is no log.
func (op *opening) openLog() error {
	s := op.s
	op.openAt = s.logPath()
	if !op.hasOpen && len(op.sealed) > 0 {
		return &logstore.CorruptionError{
			File: s.logPath(), Reason: fmt.Sprintf("it is missing, but older parts of the log exist, such as %s",
				op.sealed[0].path), Advice: logAdvice,
		}
	}
	file, err := s.fs.OpenReadWrite(s.logPath())
	if errors.Is(err, fs.ErrNotExist) {
		file, err = s.fs.Create(s.logPath(), filePerm)
		op.newFile = err == nil
	}
	if err != nil {
		return op.unwritable(err)
	}
	op.file = file
	return nil
}

// readLog builds the index of the open part and fails at the first damage. It
// ignores entries that an unfinished deletion has deleted.
func (op *opening) readLog() error {
	if op.cutting() {
		if done, err := op.chooseOpenPart(*op.state.cut); err != nil || done {
			op.log.file = op.file
			return err
		}
	}
	if err := op.scanOpenPart(); err != nil {
		return err
	}
	if op.cutting() {
		last := *op.state.cut
		if op.log.last() < last {
			return op.missing(op.log.last()+1, last)
		}
		op.dropBehind(last)
		op.torn = nil
		op.s.size = op.log.end
	}
	return nil
}

func (op *opening) cutting() bool { return op.state != nil && op.state.cut != nil }

func (op *opening) scanOpenPart() error {
	s := op.s
	size, err := op.file.Size()
	if err != nil {
		return fmt.Errorf("reading %s: %w", op.openAt, err)
	}
	op.log.file = op.file
	op.scan = scanner{
		r: op.file, size: size, file: op.openAt, rules: s.rules,
		visit:   op.addLine,
		damaged: func(e *logstore.CorruptionError) error { return e },
	}
	op.torn, err = op.scan.run()
	if err != nil {
		return err
	}
	if op.log.last() > op.scan.last {
		op.dropBehind(op.scan.last) // valid lines of an interrupted batch
	}
	op.log.end = op.scan.end
	s.size = op.log.end
	if op.torn == nil && !op.scan.unended && op.log.end+op.scan.room == size {
		s.size = size
	}
	return nil
}

// dropBehind removes the entries after last from the index of the open part.
func (op *opening) dropBehind(last uint64) {
	if op.log.last() <= last {
		return
	}
	keep := 0
	if op.log.count > 0 && last >= op.log.base {
		keep = int(last - op.log.base + 1)
	}
	op.log.cutOpen(keep)
	for n := len(op.s.marks); n > 0 && op.s.marks[n-1].index > last; n-- {
		op.s.marks = op.s.marks[:n-1]
	}
}

func (op *opening) addLine(line rawLine, p *parsedLine) error {
	op.log.add(p.index, line.offset, line.end)
	op.maxTerm = max(op.maxTerm, p.term)
	if p.commit > 0 {
		op.s.marks = append(op.s.marks, commitMark{index: p.index, commit: min(p.commit, p.index)})
	}
	return nil
}
