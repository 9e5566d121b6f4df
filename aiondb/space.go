package aiondb

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// minFreeBytes is the space below which a disk counts as full.
const minFreeBytes = 64 << 10

// lacksSpace reports whether a file system is known to have fewer free bytes for this user.
func lacksSpace(dir string, bytes int64) bool {
	var disk syscall.Statfs_t
	if syscall.Statfs(dir, &disk) != nil || disk.Blocks == 0 {
		return false
	}
	blocks := float64(disk.Bavail)
	if os.Geteuid() == 0 {
		blocks = float64(disk.Bfree)
	}
	return blocks*float64(disk.Bsize) < float64(bytes)
}

// watchSpace records since when the disk has been full. A server then answers writes with errors and logs nothing,
// so no round would fail.
func (db *DB) watchSpace() {
	if now := time.Now(); lacksSpace(db.cfg.Dir, minFreeBytes) {
		db.fullSince.CompareAndSwap(nil, &now)
	} else {
		db.fullSince.Store(nil)
	}
}

// snapshotSpace returns the disk space for a snapshot of all rows. The server writes its rows three times and its
// indexes once, and the mirror copies the snapshot.
func snapshotSpace(s mirror.Summary) int64 {
	const copies = 5
	return copies * (s.SnapshotBytes + s.LogBytes[format.Rows])
}

// checkSpace keeps a snapshot from filling the disk, which a checkpoint would do on all nodes at once.
func checkSpace(dir string, need int64) error {
	if lacksSpace(dir, need) {
		return fmt.Errorf("it may need %d MiB in %s: free space on that disk", need>>20+1, filepath.Dir(dir))
	}
	return nil
}
