package jsonlstore

import (
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// On a full disk, a deletion can remove sealed parts, but cannot copy the rest of the open part. So the parts get
// shorter as the disk fills up: then nearly all of the log is sealed when it is full.

const (
	// partsInFreeSpace is how many parts of the chosen length fit into the free space.
	partsInFreeSpace = 4
	// minPartBytes is the length of the parts on a disk that is nearly full.
	minPartBytes = 256 << 10
)

// sealLength returns the length at which to seal the open part, which is file.
func (s *Store) sealLength(file vfs.File) int64 {
	if free, known := fileutil.FreeBytes(file); known {
		return min(s.partBytes, max(free/partsInFreeSpace, minPartBytes))
	}
	return s.partBytes
}

// awaitSpace waits until the blocks of deleted files are free, if the next write may need them. The caller holds
// the lock.
func (s *Store) awaitSpace() {
	if s.held.Load() > 0 && s.sealLength(s.snap.Load().file) < s.partBytes {
		s.freeing.Wait()
	}
}
