package fileutil

import (
	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// FreeBytes returns the space that users have left on the disk of a file, if the file system tells.
func FreeBytes(file vfs.File) (free int64, known bool) {
	var disk unix.Statfs_t
	owned, is := file.(ownedFile)
	if !is || unix.Fstatfs(int(owned.Fd()), &disk) != nil || disk.Blocks == 0 {
		return 0, false
	}
	free = int64(disk.Bavail) * int64(disk.Bsize) //nolint:gosec,unconvert // the types depend on the architecture
	return free, free >= 0
}
