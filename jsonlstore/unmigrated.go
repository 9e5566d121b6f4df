package jsonlstore

import (
	"path/filepath"

	"github.com/hashicorp/go-hclog"
)

// unsetLogger is the logger of a store without WithLogger.
type unsetLogger struct{ hclog.Logger }

// warnIfUnmigrated warns if a new store begins in or beside the directory of another store's log. A node
// that starts without its log and its vote can lose committed entries, so the warning needs no WithLogger.
func (s *Store) warnIfUnmigrated() {
	if filepath.Ext(s.dir) == ".partial" {
		return // the target of a migration
	}
	logger := s.logger
	if _, unset := logger.(unsetLogger); unset {
		logger = hclog.Default()
	}
	for _, dir := range []string{s.dir, filepath.Dir(s.dir)} {
		bolt, wal := filepath.Join(dir, "raft.db"), filepath.Join(dir, "wal")
		for _, other := range []struct{ file, source string }{
			{bolt, "boltdb:" + bolt},
			{filepath.Join(dir, "wal-meta.db"), "wal:" + dir},
			{filepath.Join(wal, "wal-meta.db"), "wal:" + wal},
		} {
			if info, err := s.fs.Stat(other.file); err == nil && info.Mode.IsRegular() {
				logger.Warn("this log store is new and empty, beside the log of another store: to keep that log, stop, "+
					"copy it to a new directory with `aiondb-ha log migrate`, and open that", "dir", s.dir, "from", other.source)
				return
			}
		}
	}
}
