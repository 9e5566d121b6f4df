package wal

import (
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PartialSuffix is what a server that archives appends, at its promotion, to the last file of the old timeline.
const PartialSuffix = ".partial"

// RestorePartials makes such a file available again if it is also the first of its timeline. A WAL sender reads the
// end of the timeline before from it. Without it, a replica that has missed two promotions needs a new copy.
// Only one call may run at a time.
func RestorePartials(data string, owner files.Account) error {
	partials, err := files.List(filepath.Join(data, "pg_wal"), "", PartialSuffix)
	if err != nil || len(partials) == 0 {
		return err
	}
	w, err := Open(data)
	if err != nil {
		return err
	}
	for _, partial := range partials {
		path := strings.TrimSuffix(partial, PartialSuffix)
		if files.Exists(path) || !w.beginsTimeline(filepath.Base(path)) {
			continue
		}
		// The archive must not get it as a whole file. It is no hard link, because PostgreSQL recycles both names.
		if err := owner.WriteFile(filepath.Join(w.Path, "archive_status", filepath.Base(path)+".done"), nil); err != nil {
			return err
		}
		if err := owner.CopyFile(partial, path); err != nil {
			return err
		}
	}
	return nil
}

// beginsTimeline reports whether a WAL file has the fork of its timeline.
func (w Dir) beginsTimeline(name string) bool {
	if !segmentName.MatchString(name) {
		return false
	}
	timeline, _ := strconv.ParseUint(name[:8], 16, 32) // it has matched
	l, err := w.Lineage(protocol.Epoch(timeline))
	return err == nil && len(l) > 1 && w.segmentFile(l[len(l)-2].End) == name[8:]
}
