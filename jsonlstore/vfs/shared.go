package vfs

import (
	"errors"
	"os"
	"strings"
)

// LockShared locks an existing lock file until unlock is called, so that Lock
// fails. It changes nothing on disk. Use it to read data that must not change
// meanwhile. Several processes may hold it at a time. It returns a *LockedError if
// Lock holds the file, and fs.ErrNotExist if there is no such file.
//
// It is not part of FS, because only readers of the real file system need it.
func LockShared(name string) (unlock func() error, err error) {
	f, err := openRemovable(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	if err := lockFileShared(f); err != nil {
		if errors.Is(err, errWouldBlock) {
			err = &LockedError{Name: name, Holder: strings.TrimSpace(string(readHolder(f)))}
		}
		return nil, errors.Join(err, f.Close())
	}
	return func() error { return closeLocked(f) }, nil
}
