//go:build !windows

package vfs

import (
	"io/fs"
	"os"
)

func openRemovable(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

func rename(oldName, newName string) error { return os.Rename(oldName, newName) }

func openDirToSync(name string) (*os.File, error) { return openRemovable(name, os.O_RDONLY, 0) }

// withErrno returns err, which has the error numbers of POSIX already.
func withErrno(err error) error { return err }
