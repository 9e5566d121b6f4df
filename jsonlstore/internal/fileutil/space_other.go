//go:build !linux

package fileutil

import "github.com/aiondb/aiondb-ha/jsonlstore/vfs"

// FreeBytes knows the space that is left on a disk only on Linux.
func FreeBytes(vfs.File) (free int64, known bool) { return 0, false }
