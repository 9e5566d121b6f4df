package jsonlstore

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// notADirectory returns the error for a state directory whose path leads to a file. If
// the file is the log of a program that used raft-boltdb, the error explains how to copy
// it.
func notADirectory(fsys vfs.FS, dir, file string) error {
	if dir != file || !isBolt(fsys, file) {
		return fmt.Errorf("state directory %s: %s is not a directory; choose another path", dir, file)
	}
	target := strings.TrimSuffix(file, filepath.Ext(file))
	if target == file {
		target += "-jsonl"
	}
	return fmt.Errorf("state directory %s: it is a file of raft-boltdb; "+
		"copy its log with `aiondb-ha log migrate --from boltdb:%s --to jsonl:%s`, then open %s",
		dir, file, target, target)
}

// isBolt reports whether a file begins like a file of bbolt, the database used by
// raft-boltdb: a page header of 16 bytes, then a magic number in the machine's byte
// order.
func isBolt(fsys vfs.FS, name string) bool {
	const (
		magicAt = 16
		magic   = 0xED0CDAED
	)
	file, err := fsys.Open(name)
	if err != nil {
		return false
	}
	defer file.Close() // opened for reading only
	var b [4]byte
	if n, _ := file.ReadAt(b[:], magicAt); n < len(b) {
		return false
	}
	return binary.LittleEndian.Uint32(b[:]) == magic || binary.BigEndian.Uint32(b[:]) == magic
}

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
