package memfs

import (
	"io/fs"
	"path"
	"path/filepath"
	"slices"
)

// clean returns the form of a path that is the key of its node, on every platform.
func clean(name string) string { return path.Clean(filepath.ToSlash(name)) }

// newFile returns a new handle of n. The caller holds the lock.
func (m *FS) newFile(name string, n *node, writable bool) *file {
	f := &file{fs: m, name: clean(name), node: n, writable: writable}
	if m.Windows {
		m.handles = append(m.handles, f)
	}
	return f
}

// isOpen reports whether the rules of Windows apply to n because it has a handle.
func (m *FS) isOpen(n *node) bool {
	return slices.ContainsFunc(m.handles, func(f *file) bool { return f.node == n })
}

// hasWriter is isOpen for writable handles, which do not share the right to delete.
func (m *FS) hasWriter(n *node) bool {
	return slices.ContainsFunc(m.handles, func(f *file) bool { return f.node == n && f.writable })
}

// checkNotMarked refuses the use of a name that is marked for deletion.
func (m *FS) checkNotMarked(op, name string) error {
	if slices.Contains(m.marked, name) {
		return pathError(op, name, fs.ErrPermission)
	}
	return nil
}

// removeMarked removes the marked names whose files have no handle left.
func (m *FS) removeMarked() {
	m.marked = slices.DeleteFunc(m.marked, func(name string) bool {
		if m.crashed || m.isOpen(m.seen[name]) {
			return false
		}
		m.change(nameOp{dir: path.Dir(name), name: name})
		return true
	})
}
