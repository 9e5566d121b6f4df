package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// StartSync begins to write a range of the file to the disk, and does not wait. Only Sync makes the bytes durable, and
// it still reports every failed write. An error means that the disk has failed already, as one from Sync does.
func (f osFile) StartSync(offset, length int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil //nolint:nilerr // Sync reports it
	}
	_ = raw.Control(func(fd uintptr) { err = unix.SyncFileRange(int(fd), offset, length, unix.SYNC_FILE_RANGE_WRITE) })
	if errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return &os.PathError{Op: "sync_file_range", Path: f.Name(), Err: err}
	}
	return nil // a sandbox or a file system may lack the call
}
