package embedded

import (
	"io/fs"
	"sync"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// hungDisk is a file system that can hang. Blocked writes continue afterwards, and
// nothing is lost.
type hungDisk struct {
	vfs.FS
	mu    sync.Mutex
	hangs chan struct{} // nil: does not
}

func (d *hungDisk) hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hangs = make(chan struct{})
}

func (d *hungDisk) goOn() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hangs != nil {
		close(d.hangs)
		d.hangs = nil
	}
}

func (d *hungDisk) wait() {
	d.mu.Lock()
	hangs := d.hangs
	d.mu.Unlock()
	if hangs != nil {
		<-hangs
	}
}

func (d *hungDisk) OpenReadWrite(name string) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name)
	return hungFile{f, d}, err
}

func (d *hungDisk) Create(name string, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.Create(name, perm)
	return hungFile{f, d}, err
}

type hungFile struct {
	vfs.File
	d *hungDisk
}

func (f hungFile) Sync() error { f.d.wait(); return f.File.Sync() }
