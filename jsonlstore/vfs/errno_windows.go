package vfs

import (
	"errors"
	"syscall"

	"golang.org/x/sys/windows"
)

// errnos maps the error codes of Windows to those that FS promises. Go defines the latter on Windows too, but no
// system call returns them.
var errnos = map[syscall.Errno]syscall.Errno{
	windows.ERROR_DISK_FULL:                syscall.ENOSPC,
	windows.ERROR_HANDLE_DISK_FULL:         syscall.ENOSPC,
	windows.ERROR_DISK_RESOURCES_EXHAUSTED: syscall.ENOSPC, // a thinly provisioned disk
	windows.ERROR_DISK_QUOTA_EXCEEDED:      syscall.EDQUOT,
	windows.ERROR_WRITE_PROTECT:            syscall.EROFS,
	windows.ERROR_CRC:                      syscall.EIO,
	windows.ERROR_IO_DEVICE:                syscall.EIO,
	windows.ERROR_SHARING_VIOLATION:        syscall.EBUSY,
	windows.ERROR_DELETE_PENDING:           syscall.EBUSY,
}

// withErrno returns an error with the text of err that also wraps the matching error number of POSIX.
func withErrno(err error) error {
	var code syscall.Errno
	if errors.As(err, &code) && errnos[code] != 0 {
		return errnoError{err, errnos[code]}
	}
	return err
}

type errnoError struct {
	error
	errno syscall.Errno
}

func (e errnoError) Unwrap() []error { return []error{e.error, e.errno} }

// WriteAt implements File.
func (f osFile) WriteAt(data []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(data, offset)
	return n, withErrno(err)
}

// Truncate implements File.
func (f osFile) Truncate(size int64) error { return withErrno(f.File.Truncate(size)) }
