package winfs

import (
	"io/fs"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// file is an open file whose handle can be closed and opened again.
type file struct {
	fs    *fileSystem
	open  opener
	names []string // the oldest first; guarded by fs.mu

	mu     sync.RWMutex // read-locked while the handle is used
	handle vfs.File     // nil: closed, or not opened again yet
}

// suspend blocks the users of the file until resume, and closes its handle if it has a name. The handle of a file
// that another program has replaced stays open, because the store restores the file from it. The caller holds fs.mu.
func (f *file) suspend() {
	f.mu.Lock()
	if named, is := f.handle.(vfs.Named); is {
		f.names = slices.DeleteFunc(f.names, func(own string) bool {
			has, err := named.HasName(own)
			return !has && err == nil
		})
	}
	if f.handle != nil && len(f.names) > 0 {
		_ = f.handle.Close() // durability rests on Sync, which covers the writes of all handles
		f.handle = nil
	}
}

func (f *file) resume() {
	_ = f.reopen() // the next use tries again, and returns the error
	f.mu.Unlock()
}

// reopen opens the handle if it is missing. The caller holds both locks.
func (f *file) reopen() (err error) {
	if f.handle != nil {
		return nil
	}
	if len(f.names) == 0 {
		return fs.ErrClosed
	}
	f.handle, err = f.open(f.names[0])
	return err
}

// use calls do with the handle.
func (f *file) use(do func(vfs.File) error) error {
	f.mu.RLock()
	for f.handle == nil {
		f.mu.RUnlock()
		if err := f.fs.retry(isShared, func() error {
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.reopen()
		}); err != nil {
			return err
		}
		f.mu.RLock()
	}
	defer f.mu.RUnlock()
	return do(f.handle)
}

func (f *file) ReadAt(data []byte, offset int64) (n int, err error) {
	err = f.use(func(h vfs.File) error { n, err = h.ReadAt(data, offset); return err })
	return n, err
}

func (f *file) WriteAt(data []byte, offset int64) (n int, err error) {
	err = f.use(func(h vfs.File) error { n, err = h.WriteAt(data, offset); return err })
	return n, err
}

func (f *file) Size() (size int64, err error) {
	err = f.use(func(h vfs.File) error { size, err = h.Size(); return err })
	return size, err
}

func (f *file) Truncate(size int64) error {
	return f.use(func(h vfs.File) error { return h.Truncate(size) })
}

func (f *file) Chmod(mode fs.FileMode) error {
	return f.use(func(h vfs.File) error { return h.Chmod(mode) })
}

func (f *file) Sync() error { return f.use(vfs.File.Sync) }

func (f *file) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if !f.fs.files[f] {
		return fs.ErrClosed
	}
	delete(f.fs.files, f)
	f.mu.Lock()
	defer f.mu.Unlock()
	handle := f.handle
	f.handle, f.names = nil, nil
	if handle == nil {
		return nil
	}
	return handle.Close()
}

// namedFile is a file whose handles implement vfs.Named.
type namedFile struct{ *file }

// HasName implements vfs.Named.
func (f namedFile) HasName(name string) (has bool, err error) {
	err = f.use(func(h vfs.File) error {
		has, err = h.(vfs.Named).HasName(name) //nolint:forcetypeassert // fileSystem.open has checked the type
		return err
	})
	return has, err
}
