//go:build !linux

package vfs

import (
	"io/fs"
	"os"
)

// certainlyNames is the fast path of HasName, which only Linux has.
func certainlyNames(string, fs.FileInfo) bool { return false }

func skipAccessTimes(*os.File) {}
