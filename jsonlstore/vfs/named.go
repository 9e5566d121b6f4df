package vfs

// Named is implemented by a File or Lock whose name other programs can remove or give to another file.
type Named interface {
	// HasName reports whether name refers to this file now.
	HasName(name string) (bool, error)
}

// HasName implements Named.
func (f osFile) HasName(name string) (bool, error) {
	if certainlyNames(name, f.opened) {
		return true, nil
	}
	return hasName(f.File, name)
}

// HasName implements Named.
func (l *osLock) HasName(name string) (bool, error) { return hasName(l.f, name) }
