package jsonlstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// The layout of a raft.FileSnapshotStore: BASE/snapshots/ID/meta.json. An unfinished snapshot has the suffix .tmp.
const (
	snapshotsDir = "snapshots"
	snapshotMeta = "meta.json"
)

// WithSnapshots tells the store where the node keeps its snapshots. The store only lists them, for two purposes.
//
// A crash during the restore or installation of a snapshot leaves a log that ends before the snapshot. StoreLogs
// deletes that log when Raft appends the entry after the snapshot. Without this option, the store finds only a
// raft.FileSnapshotStore in or beside its own directory.
//
// Raft empties a monotonic store when it installs a snapshot, even of entries after the snapshot that the node has
// confirmed. With this option, IsMonotonic returns false while the log continues the newest snapshot, so they stay.
func WithSnapshots(snapshots raft.SnapshotStore) Option {
	return func(o *options) { o.Snapshots = snapshots }
}

// dropCoveredLog empties the log if logs begin after a gap, and directly after a snapshot. Raft stores a snapshot
// first and empties the log last, and does not repeat that step after a crash. The caller holds the lock.
func (s *Store) dropCoveredLog(logs []*raft.Log) error {
	cur := s.snap.Load()
	if cur.last() == 0 || len(logs) == 0 || logs[0] == nil || logs[0].Index <= cur.last()+1 || !s.acceptable(logs) {
		return nil
	}
	covered, err := s.hasSnapshotBefore(logs[0])
	if err != nil {
		return fmt.Errorf("%w; looking for a snapshot: %w", logstore.CheckAppend(cur.last(), logs), err)
	}
	if !covered {
		return nil // StoreLogs reports the gap
	}
	s.logger.Warn("deleting log entries that a snapshot has replaced", "dir", s.dir, "first", cur.firstIndex(),
		"last", cur.last(), "snapshot", logs[0].Index-1)
	staged := s.staged.Load() // it belongs to logs, and the deletion lowers it
	if err := s.mendFiles(); err != nil {
		return err
	}
	if err := s.cutTail(cur, 0); err != nil {
		return fmt.Errorf("deleting the log in %s, which ends before the snapshot: %w", s.dir, err)
	}
	s.staged.Store(staged)
	return s.finishCut()
}

// acceptable reports whether an empty log would accept logs.
func (s *Store) acceptable(logs []*raft.Log) bool {
	return logstore.CheckAppend(0, logs) == nil &&
		!slices.ContainsFunc(logs, func(l *raft.Log) bool { return codec.CheckSize(l, s.rules.MaxEntry) != nil })
}

// hasSnapshotBefore reports whether a complete snapshot ends directly before next.
func (s *Store) hasSnapshotBefore(next *raft.Log) (bool, error) {
	fits := func(m *raft.SnapshotMeta) bool { return m.Index == next.Index-1 && m.Term <= next.Term }
	if s.snapshots != nil {
		all, err := s.snapshots.List()
		return slices.ContainsFunc(all, fits), err
	}
	for _, dir := range s.snapshotDirs() {
		if slices.ContainsFunc(s.snapshotsIn(dir), fits) {
			return true, s.fs.SyncDir(dir) // the crash may have come before Raft's own sync
		}
	}
	return false, nil
}

// snapshotDirs returns the usual places of a raft.FileSnapshotStore. Its base is the store's directory, the parent,
// or a directory in either with "snap" in its name. Other directories there may belong to other nodes.
func (s *Store) snapshotDirs() (dirs []string) {
	for _, base := range []string{s.dir, filepath.Join(s.dir, "..")} {
		dirs = append(dirs, filepath.Join(base, snapshotsDir))
		names, _ := s.fs.ReadDir(base) // what cannot be read proves nothing
		for _, name := range names {
			if strings.Contains(strings.ToLower(name), "snap") {
				dirs = append(dirs, filepath.Join(base, name, snapshotsDir))
			}
		}
	}
	return dirs
}

// snapshotsIn returns the complete snapshots in dir that it can read.
func (s *Store) snapshotsIn(dir string) (all []*raft.SnapshotMeta) {
	names, _ := s.fs.ReadDir(dir) // most of the usual places do not exist
	for _, name := range names {
		if strings.HasSuffix(name, fileutil.TempSuffix) {
			continue
		}
		var meta raft.SnapshotMeta
		text, err := statefile.ReadBounded(s.fs, filepath.Join(dir, name, snapshotMeta))
		if errors.Join(err, json.Unmarshal(text, &meta)) == nil {
			all = append(all, &meta)
		}
	}
	return all
}

// continuesSnapshot reports whether the log may have valid entries after the newest snapshot of WithSnapshots.
// After an error it returns true, which keeps the entries.
func (s *Store) continuesSnapshot() bool {
	if s.snapshots == nil {
		return false
	}
	all, err := s.snapshots.List()
	if err != nil || len(all) == 0 {
		return err != nil
	}
	newest := all[0]
	if newest.Index >= s.snap.Load().last() {
		return false
	}
	var entry raft.Log
	return s.GetLog(newest.Index, &entry) != nil || entry.Term == newest.Term
}
