package torture

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

const (
	tempPattern = "aiondb-ha-torture-"
	// runningName is a file in a temporary directory whose run has not ended. The run
	// holds a lock on it, which the kernel releases when the process ends.
	runningName = "running"
)

// runDir is the directory of a run.
type runDir struct {
	path string
	temp bool
	mark *os.File // runningName, locked; nil: the directory is to be kept
	disk string   // a directory that is a disk of its own; "": none
}

// newRunDir makes the directory keep, which must be new or empty, or a temporary one.
// It removes the temporary directories of runs that were killed.
func newRunDir(keep string) (*runDir, error) {
	if keep != "" {
		path, err := filepath.Abs(keep)
		if err != nil {
			return nil, err
		}
		if err := os.MkdirAll(path, 0o700); err != nil {
			return nil, fmt.Errorf("make the directory to keep: %w", err)
		}
		entries, err := os.ReadDir(path)
		if err != nil {
			return nil, fmt.Errorf("read the directory to keep: %w", err)
		}
		if len(entries) > 0 {
			return nil, fmt.Errorf("%s: directory is not empty: give a new one, or empty it", path)
		}
		return &runDir{path: path}, nil
	}
	removeLeftovers(os.TempDir())
	path, err := os.MkdirTemp("", tempPattern)
	if err != nil {
		return nil, err
	}
	mark, err := os.OpenFile(filepath.Join(path, runningName), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	return &runDir{path: path, temp: true, mark: mark}, syscall.Flock(int(mark.Fd()), syscall.LOCK_EX)
}

// removeLeftovers removes the directories of runs that were killed.
func removeLeftovers(temp string) {
	marks, _ := filepath.Glob(filepath.Join(temp, tempPattern+"*", runningName))
	for _, path := range marks {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil {
			_ = os.RemoveAll(filepath.Dir(path))
		}
		_ = f.Close()
	}
}

// mount puts a directory on a disk of its own, if the sandbox has one.
func (d *runDir) mount(box sandbox, dir string) error {
	own, err := box.OwnDisk(dir)
	if own {
		d.disk = dir
	}
	return err
}

// close unmounts the disk. It removes a temporary directory, unless the run failed.
func (d *runDir) close(box sandbox, failed bool) (kept bool, err error) {
	kept = !d.temp || failed
	var errs []error
	if d.disk != "" {
		errs = append(errs, box.Unmount(d.disk, kept))
	}
	switch {
	case !kept:
		errs = append(errs, os.RemoveAll(d.path))
	case d.temp:
		errs = append(errs, os.Remove(filepath.Join(d.path, runningName)))
	}
	if d.mark != nil {
		errs = append(errs, d.mark.Close())
	}
	if err := errors.Join(errs...); !errors.Is(err, fs.ErrNotExist) {
		return kept, err
	}
	return kept, nil
}
