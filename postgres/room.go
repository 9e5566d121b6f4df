package postgres

import (
	"cmp"
	"context"
	"path/filepath"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// minFreeBytes is the free space below which a disk counts as full. PostgreSQL extends a table by up to 512 kB.
const minFreeBytes = 1 << 20

// checkRoom notes whether a disk of the server is full. PostgreSQL recycles its WAL files, so it runs on while no
// table can grow.
func (m *monitor) checkRoom(context.Context) {
	s := m.db.server
	full := cmp.Or(fullDirectory(s.cfg.Dir, syscall.Statfs), fullDirectory(s.path(dataDir), syscall.Statfs))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

// fullDirectory returns the data directory, its WAL directory or a tablespace if that has no room, otherwise "".
func fullDirectory(data string, statfs func(string, *syscall.Statfs_t) error) string {
	tablespaces, _ := files.List(filepath.Join(data, "pg_tblspc"), "", "") // a server without data has none
	for _, dir := range append([]string{data, filepath.Join(data, "pg_wal")}, tablespaces...) {
		var fs syscall.Statfs_t
		if statfs(dir, &fs) != nil || fs.Blocks == 0 { // some file systems report no size
			continue
		}
		if float64(fs.Bavail)*float64(fs.Bsize) < minFreeBytes || fs.Files > 0 && fs.Ffree == 0 {
			return dir
		}
	}
	return ""
}
