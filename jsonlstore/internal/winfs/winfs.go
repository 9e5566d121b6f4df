// Package winfs lets the store replace and remove files that are open, under the rules of Windows.
//
// Windows refuses to rename or remove a file that the store writes. Without POSIX semantics, it also refuses to replace
// a file that anybody reads, and keeps a removed name until the last handle is closed. This package closes the store's
// own handles for the moment of the change, and waits briefly for those of other programs. It makes no system calls,
// so the crash tests run it on every platform.
package winfs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Timeout is how long a change waits for another program, such as a virus scanner, to close a file. It is short,
// because the writes of the store wait meanwhile.
const Timeout = 250 * time.Millisecond

// ErrBusy is wrapped if Windows still refuses a change after the timeout.
var ErrBusy = errors.New("close the programs that have the file open, and check that this user may delete it")

// New wraps a file system. A file that has lost its last name may be closed: it then returns fs.ErrClosed.
func New(fsys vfs.FS, timeout time.Duration) vfs.FS {
	return &fileSystem{FS: fsys, timeout: timeout, files: make(map[*file]bool)}
}

type fileSystem struct {
	vfs.FS
	timeout time.Duration

	mu    sync.Mutex // held while a name is used or changed; taken before file.mu
	files map[*file]bool
}

// Open implements vfs.FS.
func (w *fileSystem) Open(name string) (vfs.File, error) { return w.open(name, w.FS.Open, w.FS.Open) }

// OpenReadWrite implements vfs.FS.
func (w *fileSystem) OpenReadWrite(name string) (vfs.File, error) {
	return w.open(name, w.FS.OpenReadWrite, w.FS.OpenReadWrite)
}

// Create implements vfs.FS.
func (w *fileSystem) Create(name string, perm fs.FileMode) (vfs.File, error) {
	return w.open(name, func(name string) (vfs.File, error) { return w.FS.Create(name, perm) }, w.FS.OpenReadWrite)
}

type opener func(name string) (vfs.File, error)

func (w *fileSystem) open(name string, first, again opener) (opened vfs.File, err error) {
	err = w.retry(isShared, func() error {
		handle, err := first(name)
		if err != nil {
			return err
		}
		f := &file{fs: w, open: again, handle: handle, names: []string{filepath.Clean(name)}}
		w.files[f], opened = true, f
		if _, is := handle.(vfs.Named); is {
			opened = namedFile{f}
		}
		return nil
	})
	return opened, err
}

// Link implements vfs.FS.
func (w *fileSystem) Link(oldName, newName string) error {
	return w.changeNames([]string{oldName}, func() error {
		err := w.FS.Link(oldName, newName)
		if err == nil {
			w.addName(oldName, newName)
		}
		return err
	})
}

// Rename implements vfs.FS.
func (w *fileSystem) Rename(oldName, newName string) error {
	return w.changeNames([]string{oldName, newName}, func() error {
		err := w.FS.Rename(oldName, newName)
		if err == nil {
			w.addName(oldName, newName)
			w.dropName(oldName)
		}
		return err
	})
}

// Remove implements vfs.FS. It succeeds only when the name is gone. A file that is merely marked for deletion is back
// after a power failure, even if the directory was synced.
func (w *fileSystem) Remove(name string) error {
	marked := false
	return w.changeNames([]string{name}, func() error {
		if !marked {
			err := w.FS.Remove(name)
			if errors.Is(err, fs.ErrNotExist) { // an earlier call may have marked it
				w.dropName(name)
			}
			if err != nil {
				return err
			}
			marked = true
		}
		switch _, err := w.Stat(name); {
		case err == nil:
			return &fs.PathError{Op: "remove", Path: name, Err: syscall.EBUSY}
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
		w.dropName(name)
		return nil
	})
}

// changeNames runs a change of these names. If Windows refuses, it tries without the handles of their files.
func (w *fileSystem) changeNames(names []string, change func() error) error {
	return w.retry(mayBeOpen, func() error {
		err := change()
		if mayBeOpen(err) {
			err = withoutHandles(w.filesNamed(names...), change)
		}
		if mayBeOpen(err) { // the file may be open under a second name, which an earlier process has made
			err = withoutHandles(slices.Collect(maps.Keys(w.files)), change)
		}
		return err
	})
}

func withoutHandles(files []*file, change func() error) error {
	for _, f := range files {
		f.suspend()
		defer f.resume()
	}
	return change()
}

// isShared reports whether err is a sharing violation.
func isShared(err error) bool { return errors.Is(err, syscall.EBUSY) }

// mayBeOpen also accepts "access denied", which Windows returns for an open target and for a pending deletion.
func mayBeOpen(err error) bool { return isShared(err) || errors.Is(err, fs.ErrPermission) }

// retry calls attempt with the lock held, until its error is not temporary or the timeout has passed.
func (w *fileSystem) retry(temporary func(error) bool, attempt func() error) error {
	for pause := time.Millisecond; ; pause *= 2 {
		w.mu.Lock()
		err := attempt()
		w.mu.Unlock()
		if !temporary(err) {
			return err
		}
		if pause > w.timeout { // the earlier pauses add up to this one
			return fmt.Errorf("%w (%w)", err, ErrBusy)
		}
		time.Sleep(pause)
	}
}

func (w *fileSystem) filesNamed(names ...string) (files []*file) {
	for f := range w.files {
		if slices.ContainsFunc(names, func(name string) bool { return slices.Contains(f.names, filepath.Clean(name)) }) {
			files = append(files, f)
		}
	}
	return files
}

// addName records that newName now refers to the file of oldName, and to no other.
func (w *fileSystem) addName(oldName, newName string) {
	w.dropName(newName)
	for _, f := range w.filesNamed(oldName) {
		f.names = append(f.names, filepath.Clean(newName))
	}
}

func (w *fileSystem) dropName(name string) {
	for _, f := range w.filesNamed(name) {
		f.names = slices.DeleteFunc(f.names, func(own string) bool { return own == filepath.Clean(name) })
	}
}
