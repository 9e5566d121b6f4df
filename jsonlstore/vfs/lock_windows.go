package vfs

import (
	"os"

	"golang.org/x/sys/windows"
)

// errWouldBlock is returned by lockFile if the file is already locked.
var errWouldBlock error = windows.ERROR_LOCK_VIOLATION

// lockedByte returns the position of the lock. It lies far beyond the end of the file, because other processes cannot
// read locked bytes, and they need the name of the holder.
func lockedByte() *windows.Overlapped { return &windows.Overlapped{OffsetHigh: 1} }

// lockFile locks f until it is closed. The lock belongs to this handle, so a second Lock in the same process fails too.
func lockFile(f *os.File) error { return lockFileEx(f, windows.LOCKFILE_EXCLUSIVE_LOCK) }

// lockFileShared takes a shared lock, which excludes only lockFile.
func lockFileShared(f *os.File) error { return lockFileEx(f, 0) }

func lockFileEx(f *os.File, flags uint32) error {
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, lockedByte())
	if err != nil {
		return &os.PathError{Op: "lock", Path: f.Name(), Err: err}
	}
	return nil
}

// closeLocked unlocks and closes f. After Close alone, Windows may take a while to release the lock.
func closeLocked(f *os.File) error {
	_ = windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, lockedByte()) // if it fails, Close still releases the lock
	return f.Close()
}
