//go:build (!unix && !windows) || aix || solaris || illumos

package vfs

import (
	"errors"
	"os"
)

var errWouldBlock = errors.New("locked by another process")

// lockFile always fails, because without locks two processes could write to one log.
func lockFile(f *os.File) error {
	return &os.PathError{Op: "lock", Path: f.Name(), Err: errors.ErrUnsupported}
}

func lockFileShared(f *os.File) error { return lockFile(f) }

func closeLocked(f *os.File) error { return f.Close() }
