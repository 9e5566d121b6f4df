package jsonlstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/winfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Open opens the state directory dir exclusively and creates it if it does not
// exist. It removes what a crash left unfinished and keeps every acknowledged
// entry.
//
// Errors wrap logstore.ErrInUse if another store has the directory open,
// logstore.ErrCorrupt if acknowledged data may be damaged, or the error of the file
// system. After an error, the directory is unchanged. On a full disk, Open fails unless
// it can reserve the space for later terms and votes.
func Open(dir string, opts ...Option) (*Store, error) {
	o, err := collect(opts)
	if err != nil {
		return nil, err
	}
	if dir == "" {
		return nil, errors.New("opening the log store: the name of the state directory is empty")
	}
	op := opening{s: &Store{
		dir: filepath.Clean(dir), fs: o.FS, logger: o.Logger, rules: o.Rules, room: o.Room, metrics: newMetricKeys(),
		snapshots: o.Snapshots,
	}}
	op.s.flight.epoch = time.Now()
	op.s.partBytes, op.s.lastRoom = o.PartBytes, o.Room
	op.s.cache = &partCache{fs: o.FS, dir: op.s.dir, logger: o.Logger, rules: o.Rules, limit: o.LoadedParts}
	if err := op.run(o); err != nil {
		if undoErr := op.undo(); undoErr != nil {
			err = fmt.Errorf("%w (and its changes could not be undone: %w)", err, undoErr)
		}
		return nil, err
	}
	if op.newFile && op.plan.NewState {
		op.s.warnIfUnmigrated()
	}
	return op.s, nil
}

// opening is an Open in progress. Until it has a plan, it creates only directories and the lock
// file, which undo removes.
type opening struct {
	s       *Store
	made    []string // created directories, in order
	file    vfs.File // the part that becomes the open one
	newFile bool
	access  fileutil.Access

	found *survey.Result
	plan  survey.Recovery
}

func (op *opening) run(o config.Options) (err error) {
	s := op.s
	if err := checkSystem(s.fs, runtime.GOOS); err != nil {
		return err
	}
	if err := op.makeDir(); err != nil {
		return err
	}
	if err := s.checkSticky(); err != nil {
		return err
	}
	if s.lock, err = lockDir(s.fs, s.dir, ""); errors.Is(err, logstore.ErrInUse) {
		return err
	} else if err != nil {
		return op.unwritable(err)
	}
	if op.found, err = survey.Read(o, s.dir, survey.Request{Depth: survey.Heads, Hold: op.hold}); err != nil {
		return err
	}
	op.plan = op.found.PlanRecovery()
	if err := op.recover(); err != nil {
		return op.unwritable(err)
	}
	s.watchFiles()
	return nil
}

// checkSystem rejects the operating systems on which vfs.OS cannot lock a file.
func checkSystem(fsys vfs.FS, system string) error {
	without := []string{"solaris", "illumos", "aix", "plan9", "js", "wasip1"}
	if _, is := fsys.(vfs.OS); is && slices.Contains(without, system) {
		return fmt.Errorf("%w: jsonlstore cannot lock its directory on %s: use Linux, macOS, BSD or Windows, "+
			"or another store", errors.ErrUnsupported, system)
	}
	return nil
}

// hold opens a part for the survey, so that the store writes to the file that was read.
func (op *opening) hold(path string) (vfs.File, error) {
	file, err := op.s.fs.OpenReadWrite(path)
	if err != nil {
		return nil, op.unwritable(err)
	}
	op.s.closeQuietly(op.file)
	op.file = file
	return file, nil
}

// undo removes what a failed Open created.
func (op *opening) undo() error {
	var errs []error
	if op.file != nil {
		errs = append(errs, op.file.Close())
	}
	op.s.closeStateFiles()
	if op.plan.NewState {
		errs = append(errs, fileutil.RemoveIfThere(op.s.fs, op.s.statePath()))
	}
	if op.newFile {
		errs = append(errs, fileutil.RemoveIfThere(op.s.fs, op.s.logPath()))
	}
	if op.s.lock != nil {
		errs = append(errs, op.s.lock.Undo())
	}
	for i := len(op.made) - 1; i >= 0; i-- {
		// It is not empty if the store of another node has been created in it meanwhile.
		if err := fileutil.RemoveIfThere(op.s.fs, op.made[i]); !errors.Is(err, fs.ErrExist) {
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

// unwritable adds advice to the error of a write in the directory. It never advises a new directory, where the
// node would start without its log and its vote.
func (op *opening) unwritable(err error) error {
	advice := "check the path and the disk"
	switch {
	case errors.Is(err, winfs.ErrBusy):
		advice = "then try again"
	case errors.Is(err, syscall.EDQUOT):
		advice = "raise the disk quota, or free some space within it"
	case fileutil.DiskFull(err) && runtime.GOOS == "windows":
		advice = "free some space on its disk"
	case fileutil.DiskFull(err):
		advice = "free some space or inodes on its disk: df and df -i show which it lacks"
	case errors.Is(err, errors.ErrUnsupported):
		advice = "move the directory, with all its files, to a local file system"
	case errors.Is(err, syscall.EROFS):
		advice = "mount its file system for writing; if an error has made it read-only, repair it first"
	case errors.Is(err, syscall.EIO):
		advice = "find the cause in the kernel's log, and repair or replace the disk"
	case errors.Is(err, fs.ErrPermission) && runtime.GOOS == "windows":
		advice = "give this user permission to modify the directory and its files"
	case errors.Is(err, fs.ErrPermission):
		advice = fmt.Sprintf("give user %d permission to read and write the directory and its files", os.Geteuid())
	}
	return fmt.Errorf("cannot write to the state directory %s: %w; %s", op.s.dir, err, advice)
}

// lockDir locks a state directory. purpose follows the process ID in the lock file.
func lockDir(fsys vfs.FS, dir, purpose string) (vfs.Lock, error) {
	lock, err := fsys.Lock(filepath.Join(dir, LockFile), fmt.Sprintf("pid %d%s", os.Getpid(), purpose))
	if locked := new(vfs.LockedError); errors.As(err, &locked) {
		return nil, &logstore.InUseError{Dir: dir, Holder: locked.Holder}
	}
	return lock, err
}
