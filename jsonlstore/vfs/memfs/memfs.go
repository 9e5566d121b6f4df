// Package memfs is a file system in memory that simulates power failures.
//
// It keeps two states: the one that programs see, and the durable one on the disk.
// Sync makes the bytes of a file durable, and SyncDir the names in a directory, as
// on a real disk. CrashClone returns a file system as it may be after a power
// failure, with everything that was synced. Its Loss decides about the rest, for
// every sector and every name.
//
//	        WriteAt, Truncate          Create, Link, Rename, Remove, Mkdir
//	             |                               |
//	seen:      bytes                           names
//	             |  Sync                         |  SyncDir
//	durable:   bytes                           names
//
// Every change counts as one operation. Before each, Hook can make it fail
// completely or in part, or stop the machine.
package memfs

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"sync"
	"syscall"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Kind is the kind of an operation.
type Kind uint8

// The kinds of operations.
const (
	Create Kind = iota
	Write
	Truncate
	Sync
	Rename
	Link
	Remove
	Mkdir
	SyncDir
	Chmod
	LockWrite // write to a lock file
	Read
)

func (k Kind) String() string {
	return [...]string{"create", "write", "truncate", "sync", "rename", "link", "remove", "mkdir", "syncdir",
		"chmod", "lockwrite", "read"}[k]
}

// Op describes the next operation.
type Op struct {
	N    int // number of the operation, from 1; 0 for reads, which are not counted
	Kind Kind
	Name string // path
	Len  int    // length of a write in bytes
}

// Verdict decides the result of an operation.
type Verdict struct {
	// Err makes the operation fail. A write still writes its first Short bytes.
	// After a failed sync, the changes remain unsynced.
	Err   error
	Short int
	// Forget makes a failed sync behave like that of a kernel: the changes count as
	// synced, but never reach the disk. They remain visible until a power failure.
	Forget bool
	// Crash stops the machine at this operation. It and all later ones fail with
	// ErrCrashed. A write still writes its first Short bytes.
	Crash bool
}

// ErrCrashed is returned by all operations after the machine has stopped.
var ErrCrashed = fmt.Errorf("the machine has stopped: %w", syscall.EIO)

// FS is a file system in memory. Use New. It is safe for concurrent use.
type FS struct {
	// Hook, if not nil, is called before every operation and decides its result.
	// The file system is locked meanwhile, so Hook must not use it. Set it only
	// while no operation is running.
	Hook func(Op) Verdict

	// Windows adds the rules of Windows without POSIX semantics. A file that is open for
	// writing cannot be renamed or removed. Rename cannot replace
	// an open file. Remove only marks an open file: its name cannot be used, disappears
	// with the last handle, and until then survives a crash in spite of SyncDir. Sync
	// needs a writable file. Set it before the first file is opened.
	Windows bool

	mu      sync.Mutex
	ops     int
	crashed bool
	seen    map[string]*node // visible files and directories by path
	durable map[string]*node
	pending []nameOp // unsynced changes of names, in order
	locks   map[string]bool
	handles []*file  // open files; only with Windows
	marked  []string // names that are marked for deletion
}

// node is a file or a directory.
type node struct {
	dir     bool
	perm    fs.FileMode
	seen    []byte
	durable []byte
	writes  []write // unsynced writes, in order
}

// write is an unsynced change of a file. If data is nil, it sets the length to at.
type write struct {
	at   int64
	data []byte
}

// nameOp is a change in a directory: name now refers to node (nil: it is removed),
// and old, if not "", is removed.
type nameOp struct {
	dir  string
	name string
	node *node
	old  string
}

// New returns an empty file system with the root directory "/".
func New() *FS {
	root := &node{dir: true, perm: 0o755}
	return &FS{
		seen:    map[string]*node{"/": root},
		durable: map[string]*node{"/": root},
		locks:   make(map[string]bool),
	}
}

// Ops returns the number of operations so far.
func (m *FS) Ops() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ops
}

// Crashed reports whether the machine has stopped.
func (m *FS) Crashed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.crashed
}

// Files returns the visible content of every file by path.
func (m *FS) Files() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	files := make(map[string][]byte)
	for name, n := range m.seen {
		if !n.dir {
			files[name] = slices.Clone(n.seen)
		}
	}
	return files
}

// Put creates a durable file and its directories. It does not count as an
// operation.
func (m *FS) Put(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	name = clean(name)
	for dir := path.Dir(name); m.seen[dir] == nil; dir = path.Dir(dir) {
		d := &node{dir: true, perm: 0o700}
		m.seen[dir], m.durable[dir] = d, d
	}
	n := &node{perm: 0o600, seen: slices.Clone(data), durable: slices.Clone(data)}
	m.seen[name], m.durable[name] = n, n
}

// begin counts an operation and calls Hook. The caller holds the lock.
func (m *FS) begin(kind Kind, name string, length int) Verdict {
	if m.crashed {
		return Verdict{Err: ErrCrashed}
	}
	op := Op{Kind: kind, Name: name, Len: length}
	if kind != Read {
		m.ops++
		op.N = m.ops
	}
	if m.Hook == nil {
		return Verdict{}
	}
	v := m.Hook(op)
	if v.Crash {
		m.crashed = true
		v.Err = ErrCrashed
	}
	return v
}

func pathError(op, name string, err error) error { return &fs.PathError{Op: op, Path: name, Err: err} }

// find returns the node that a name refers to.
func (m *FS) find(op, name string) (*node, error) {
	if m.crashed {
		return nil, ErrCrashed
	}
	n := m.seen[clean(name)]
	if n == nil {
		return nil, pathError(op, name, fs.ErrNotExist)
	}
	return n, m.checkNotMarked(op, clean(name))
}

// change records a change of names.
func (m *FS) change(op nameOp) {
	m.pending = append(m.pending, op)
	apply(m.seen, op)
}

func apply(names map[string]*node, op nameOp) {
	if op.old != "" {
		lead(names, op.old, nil)
	}
	lead(names, op.name, op.node)
}

func lead(names map[string]*node, name string, n *node) {
	if n == nil {
		delete(names, name)
	} else {
		names[name] = n
	}
}

// Open implements vfs.FS.
func (m *FS) Open(name string) (vfs.File, error) { return m.open(name, false) }

// OpenReadWrite implements vfs.FS.
func (m *FS) OpenReadWrite(name string) (vfs.File, error) { return m.open(name, true) }

func (m *FS) open(name string, writable bool) (vfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.find("open", name)
	if err != nil {
		return nil, err
	}
	if n.dir {
		return nil, pathError("open", name, syscall.EISDIR)
	}
	return m.newFile(name, n, writable), nil
}

// Create implements vfs.FS.
func (m *FS) Create(name string, perm fs.FileMode) (vfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.makeNode(Create, name, &node{perm: perm})
	if err != nil {
		return nil, err
	}
	return m.newFile(name, n, true), nil
}

// Mkdir implements vfs.FS.
func (m *FS) Mkdir(name string, perm fs.FileMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, err := m.makeNode(Mkdir, name, &node{dir: true, perm: perm})
	return err
}

func (m *FS) makeNode(kind Kind, name string, n *node) (*node, error) {
	name = clean(name)
	if m.seen[name] != nil {
		return nil, pathError(kind.String(), name, fs.ErrExist)
	}
	if d, err := m.find(kind.String(), path.Dir(name)); err != nil {
		return nil, err
	} else if !d.dir {
		return nil, pathError(kind.String(), name, syscall.ENOTDIR)
	}
	if v := m.begin(kind, name, 0); v.Err != nil {
		return nil, pathError(kind.String(), name, v.Err)
	}
	m.change(nameOp{dir: path.Dir(name), name: name, node: n})
	return n, nil
}

// Remove implements vfs.FS.
func (m *FS) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	name = clean(name)
	n, err := m.find("remove", name)
	if err != nil {
		return err
	}
	if n.dir {
		for other := range m.seen {
			if path.Dir(other) == name && other != name {
				return pathError("remove", name, syscall.ENOTEMPTY)
			}
		}
	}
	if m.hasWriter(n) {
		return pathError("remove", name, syscall.EBUSY)
	}
	if v := m.begin(Remove, name, 0); v.Err != nil {
		return pathError("remove", name, v.Err)
	}
	if m.isOpen(n) {
		m.marked = append(m.marked, name)
		return nil
	}
	m.change(nameOp{dir: path.Dir(name), name: name})
	return nil
}

// Rename implements vfs.FS.
func (m *FS) Rename(oldName, newName string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldName, newName = clean(oldName), clean(newName)
	n, err := m.find("rename", oldName)
	if err != nil {
		return err
	}
	if m.hasWriter(n) {
		return pathError("rename", oldName, syscall.EBUSY)
	}
	if m.isOpen(m.seen[newName]) {
		return pathError("rename", newName, fs.ErrPermission)
	}
	if v := m.begin(Rename, newName, 0); v.Err != nil {
		return pathError("rename", newName, v.Err)
	}
	m.change(nameOp{dir: path.Dir(newName), name: newName, node: n, old: oldName})
	return nil
}

// Link implements vfs.FS.
func (m *FS) Link(oldName, newName string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	oldName, newName = clean(oldName), clean(newName)
	n, err := m.find("link", oldName)
	if err != nil {
		return err
	}
	if n.dir {
		return pathError("link", oldName, syscall.EPERM)
	}
	if m.seen[newName] != nil {
		return pathError("link", newName, fs.ErrExist)
	}
	if v := m.begin(Link, newName, 0); v.Err != nil {
		return pathError("link", newName, v.Err)
	}
	m.change(nameOp{dir: path.Dir(newName), name: newName, node: n})
	return nil
}

// ReadDir implements vfs.FS.
func (m *FS) ReadDir(name string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	name = clean(name)
	n, err := m.find("readdir", name)
	if err != nil {
		return nil, err
	}
	if !n.dir {
		return nil, pathError("readdir", name, syscall.ENOTDIR)
	}
	names := make([]string, 0)
	for other := range m.seen {
		if path.Dir(other) == name && other != name {
			names = append(names, path.Base(other))
		}
	}
	slices.Sort(names)
	return names, nil
}

// Stat implements vfs.FS.
func (m *FS) Stat(name string) (vfs.Info, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.find("stat", name)
	if err != nil {
		return vfs.Info{}, err
	}
	info := vfs.Info{SizeBytes: int64(len(n.seen)), Mode: n.perm}
	if n.dir {
		info.Mode |= fs.ModeDir
	}
	return info, nil
}

// SyncDir implements vfs.FS.
func (m *FS) SyncDir(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	name = clean(name)
	if _, err := m.find("sync", name); err != nil {
		return err
	}
	if v := m.begin(SyncDir, name, 0); v.Err != nil {
		return pathError("sync", name, v.Err)
	}
	m.pending = slices.DeleteFunc(m.pending, func(op nameOp) bool {
		if op.dir != name {
			return false
		}
		apply(m.durable, op)
		return true
	})
	return nil
}

// Lock implements vfs.FS. A crash does not affect the text in the file, because
// nothing depends on it.
func (m *FS) Lock(name, holder string) (vfs.Lock, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	name = clean(name)
	if m.locks[name] {
		return nil, &vfs.LockedError{Name: name, Holder: string(m.seen[name].seen)}
	}
	l := &lock{fs: m, name: name}
	n := m.seen[name]
	if n == nil {
		var err error
		if n, err = m.makeNode(Create, name, &node{perm: 0o600}); err != nil {
			return nil, err
		}
		l.created = true
	}
	l.before = n.seen
	if v := m.begin(LockWrite, name, len(holder)); v.Err != nil {
		if l.created && !m.crashed {
			m.change(nameOp{dir: path.Dir(name), name: name})
		}
		return nil, pathError("lock", name, v.Err)
	}
	n.seen, n.durable = []byte(holder), []byte(holder)
	m.locks[name] = true
	return l, nil
}

type lock struct {
	fs      *FS
	name    string
	created bool
	before  []byte
}

func (l *lock) Unlock() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	delete(l.fs.locks, l.name)
	if n := l.fs.seen[l.name]; n != nil && !l.fs.crashed {
		n.seen, n.durable = nil, nil
	}
	return nil
}

func (l *lock) Undo() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	delete(l.fs.locks, l.name)
	if l.fs.crashed {
		return ErrCrashed
	}
	if l.created {
		l.fs.change(nameOp{dir: path.Dir(l.name), name: l.name})
	} else if n := l.fs.seen[l.name]; n != nil {
		n.seen, n.durable = l.before, l.before
	}
	return nil
}
