//go:build !linux

package vfs

// Sync syncs the file with the strongest call of the platform.
func (f osFile) Sync() error { return withErrno(f.File.Sync()) }
