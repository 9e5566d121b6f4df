//go:build !linux

package vfs

import "io/fs"

// certainlyNames is the fast path of HasName, which only Linux has.
func certainlyNames(string, fs.FileInfo) bool { return false }
