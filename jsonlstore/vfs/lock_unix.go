//go:build unix && !aix && !solaris && !illumos

package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// errWouldBlock is returned by lockFile if the file is already locked.
var errWouldBlock error = unix.EWOULDBLOCK

// lockFile locks f until it is closed. The lock belongs to this open file, so a
// second Lock in the same process fails too.
func lockFile(f *os.File) error { return flock(f, unix.LOCK_EX) }

// lockFileShared takes a shared lock, which excludes only lockFile.
func lockFileShared(f *os.File) error { return flock(f, unix.LOCK_SH) }

// closeLocked unlocks and closes f. Closing alone would leave the lock with a child
// process that is just being started, because that has a copy of every open file.
func closeLocked(f *os.File) error {
	_ = flock(f, unix.LOCK_UN) // if it fails, Close still releases the lock
	return f.Close()
}

func flock(f *os.File, how int) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return &os.PathError{Op: "flock", Path: f.Name(), Err: err}
	}
	var lockErr error
	err = raw.Control(func(fd uintptr) {
		for lockErr = unix.EINTR; lockErr == unix.EINTR; {
			lockErr = unix.Flock(int(fd), how|unix.LOCK_NB)
		}
	})
	if err == nil {
		err = lockErr
	}
	if err != nil {
		return &os.PathError{Op: "flock", Path: f.Name(), Err: err}
	}
	return nil
}
