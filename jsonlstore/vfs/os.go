package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
)

// OS is the file system of the operating system. On Windows, Rename and Remove may
// fail for a file that is open, and a removed name may stay until the file is closed.
type OS struct{}

var _ FS = OS{}

// Open implements FS.
func (OS) Open(name string) (File, error) { return openOS(name, os.O_RDONLY, 0) }

// OpenReadWrite implements FS.
func (OS) OpenReadWrite(name string) (File, error) { return openOS(name, os.O_RDWR, 0) }

// Create implements FS.
func (OS) Create(name string, perm fs.FileMode) (File, error) {
	return openOS(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, perm)
}

// Mkdir implements FS.
func (OS) Mkdir(name string, perm fs.FileMode) error { return withErrno(os.Mkdir(name, perm)) }

// Remove implements FS.
func (OS) Remove(name string) error { return withErrno(os.Remove(name)) }

// Rename implements FS.
func (OS) Rename(oldName, newName string) error { return rename(oldName, newName) }

// Link implements FS.
func (OS) Link(oldName, newName string) error { return withErrno(os.Link(oldName, newName)) }

// ReadDir implements FS.
func (OS) ReadDir(name string) ([]string, error) {
	d, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	names, err := d.Readdirnames(-1)
	if err := errors.Join(err, d.Close()); err != nil {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

// Stat implements FS.
func (OS) Stat(name string) (Info, error) {
	fi, err := os.Stat(name)
	if err != nil {
		return Info{}, err
	}
	return Info{SizeBytes: fi.Size(), Mode: fi.Mode()}, nil
}

// SyncDir implements FS. The error wraps errors.ErrUnsupported if the file system cannot sync a directory.
func (OS) SyncDir(name string) error {
	d, err := openDirToSync(name)
	if err != nil {
		return err
	}
	if err = withErrno(d.Sync()); errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = fmt.Errorf("%w: %w: its file system cannot sync a directory, so a power failure could lose files", err,
			errors.ErrUnsupported)
	}
	return errors.Join(err, d.Close())
}

type osFile struct {
	*os.File
	opened fs.FileInfo // identifies the file; see HasName
}

func openOS(name string, flag int, perm fs.FileMode) (File, error) {
	open := openRemovable
	if flag&os.O_RDWR != 0 {
		// On Windows, this keeps others from marking the file for deletion. It would keep its name, accept writes,
		// and disappear at Close.
		open = os.OpenFile
	}
	f, err := open(name, flag, perm)
	if err != nil {
		return nil, withErrno(err)
	}
	opened, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if flag&os.O_RDWR != 0 {
		skipAccessTimes(f)
	}
	return osFile{f, opened}, nil
}

func (f osFile) Size() (int64, error) {
	fi, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return fi.Size(), nil
}

// lockAttempts is how often Lock tries again if the lock file is removed between
// opening and locking it.
const lockAttempts = 100

// Lock implements FS with an advisory lock of the whole file (flock), or with
// LockFileEx on Windows. The kernel releases it when the process ends.
func (OS) Lock(name, holder string) (Lock, error) {
	for range lockAttempts {
		l, again, err := tryLock(name, holder)
		if err != nil {
			return nil, err
		}
		if !again {
			return l, nil
		}
	}
	return nil, &LockedError{Name: name}
}

// tryLock makes one attempt. again is true if name no longer refers to the locked
// file.
func tryLock(name, holder string) (l *osLock, again bool, err error) {
	f, created, err := openLockFile(name)
	if err != nil {
		return nil, false, err
	}
	if err := lockFile(f); err != nil {
		if errors.Is(err, errWouldBlock) {
			err = &LockedError{Name: name, Holder: strings.TrimSpace(string(readHolder(f)))}
		}
		// Do not remove the file, even if this call created it: another process has
		// locked it now.
		return nil, false, errors.Join(err, f.Close())
	}
	if same, err := hasName(f, name); err != nil || !same {
		return nil, true, errors.Join(err, f.Close())
	}
	l = &osLock{f: f, name: name, created: created, before: readHolder(f)}
	if err := l.write([]byte(holder + "\n")); err != nil {
		return nil, false, errors.Join(err, l.Undo())
	}
	return l, false, nil
}

func openLockFile(name string) (f *os.File, created bool, err error) {
	f, err = openRemovable(name, os.O_RDWR, 0)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, false, err
	}
	f, err = openRemovable(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) { // created by another process meanwhile
		f, err = openRemovable(name, os.O_RDWR, 0)
		return f, false, err
	}
	return f, err == nil, err
}

// hasName reports whether name still refers to f.
func hasName(f *os.File, name string) (bool, error) {
	opened, err := f.Stat()
	if err != nil {
		return false, err
	}
	named, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return os.SameFile(opened, named), nil
}

func readHolder(f *os.File) []byte {
	buf := make([]byte, MaxHolderBytes)
	n, _ := io.ReadFull(io.NewSectionReader(f, 0, MaxHolderBytes), buf) // best effort, only for messages
	return buf[:n]
}

type osLock struct {
	f       *os.File
	name    string
	created bool
	before  []byte
}

func (l *osLock) write(text []byte) error {
	if err := l.f.Truncate(0); err != nil {
		return err
	}
	_, err := l.f.WriteAt(text, 0)
	if err = withErrno(err); !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	return nil // the text is only for messages, so a full disk does not prevent the lock
}

func (l *osLock) Unlock() error { return errors.Join(l.f.Truncate(0), closeLocked(l.f)) }

func (l *osLock) Undo() error {
	if l.created {
		// Remove the file while it is locked. A process that waits for the lock
		// then notices that name refers to another file, and tries again.
		return errors.Join(os.Remove(l.name), closeLocked(l.f))
	}
	return errors.Join(l.write(l.before), closeLocked(l.f))
}
