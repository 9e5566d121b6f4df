package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/protocol"
)

// partialSuffix is what a server that archives appends, at its promotion, to the last file of the old timeline.
const partialSuffix = ".partial"

// restorePartials makes such a file available again if it is also the first of its timeline. A WAL sender reads the
// end of the timeline before from it. Without it, a replica that has missed two promotions needs a new copy.
func (s *server) restorePartials() error {
	if !s.archives() {
		return nil
	}
	s.restoring.Lock()
	defer s.restoring.Unlock()
	partials, err := list(s.wal().path, "", partialSuffix)
	if err != nil || len(partials) == 0 {
		return err
	}
	w, err := openWALDir(s.path(dataDir))
	if err != nil {
		return err
	}
	for _, partial := range partials {
		path := strings.TrimSuffix(partial, partialSuffix)
		if exists(path) || !w.beginsTimeline(filepath.Base(path)) {
			continue
		}
		// The archive must not get it as a whole file. It is no hard link, because PostgreSQL recycles both names.
		if err := s.account.writeFile(filepath.Join(w.path, "archive_status", filepath.Base(path)+".done"), nil); err != nil {
			return err
		}
		if err := s.copyWAL(partial, path); err != nil {
			return err
		}
	}
	return nil
}

// beginsTimeline reports whether a WAL file has the fork of its timeline.
func (w walDir) beginsTimeline(name string) bool {
	if !segmentName.MatchString(name) {
		return false
	}
	timeline, _ := strconv.ParseUint(name[:8], 16, 32) // it has matched
	l, err := w.lineage(protocol.Epoch(timeline))
	return err == nil && len(l) > 1 && w.segmentFile(l[len(l)-2].End) == name[8:]
}

// copyWAL copies a file durably. It follows no link, because this process may be root.
func (s *server) copyWAL(from, to string) error {
	f, err := os.OpenFile(from, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return errors.Join(s.account.writeFrom(to, f), f.Close())
}
