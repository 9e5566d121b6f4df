package jsonlstore

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
)

// checkSticky returns an error if the sticky bit of the directory keeps the store from renaming or removing one of
// its files. Appends would succeed, until the first part is sealed.
func (s *Store) checkSticky() error {
	if info, err := s.fs.Stat(s.dir); err != nil || info.Mode&fs.ModeSticky == 0 || !fileutil.Foreign(s.dir) {
		return err
	}
	names, err := s.fs.ReadDir(s.dir)
	for _, name := range names {
		if path := filepath.Join(s.dir, name); replaceable(name) && fileutil.Foreign(path) {
			return fmt.Errorf("cannot use the state directory %s: %w: it has the sticky bit, so only the owner may "+
				"rename or remove %s; remove the bit with chmod -t, or give the store's files to this user with chown",
				s.dir, fs.ErrPermission, name)
		}
	}
	return err
}

// replaceable reports whether the store may have to rename or remove the file with this name.
func replaceable(name string) bool {
	name = strings.TrimSuffix(name, fileutil.TempSuffix)
	return name == StateFile || strings.HasPrefix(name, "raft_log.") &&
		slices.Contains([]string{filepath.Ext(LogFile), logfile.IndexSuffix}, filepath.Ext(name))
}
