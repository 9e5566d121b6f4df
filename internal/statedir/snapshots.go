package statedir

import (
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// hashicorp/raft keeps each snapshot in a directory. The name of an incomplete one has a suffix.
const (
	incompleteSuffix = ".tmp"
	snapshotData     = "state.bin"
)

// snapshots is raft.FileSnapshotStore for large files. Raft closes the sink of a received snapshot
// in its main loop, and the node does not vote meanwhile. To sync a large file takes seconds, so
// sinks can be synced before they are closed. To remove one takes some disks hundreds of
// milliseconds, so old snapshots are removed slowly and in the background.
type snapshots struct {
	*raft.FileSnapshotStore
	dir      string
	log      hclog.Logger
	removing sync.WaitGroup

	oneRemoves sync.Mutex
	mu         sync.Mutex
	readers    map[string]int // of the snapshots that are open, by ID
}

func openSnapshots(dir string, log hclog.Logger) (*snapshots, error) {
	restoreSnapshotForms(dir, log)
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, math.MaxInt, log) // it never removes any
	return &snapshots{FileSnapshotStore: store, dir: filepath.Join(dir, "snapshots"), log: log,
		readers: map[string]int{}}, err
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.FileSnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(s.dir, sink.ID()+incompleteSuffix, snapshotData)
	return &snapshotSink{sink, s, path, vfs.SyncedWriter{To: sink, Sync: func() error { return durable.Sync(path) }}}, nil
}

// Open implements raft.SnapshotStore. The snapshot stays until it is closed.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.addReader(id, 1)
	meta, data, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		s.addReader(id, -1)
		return nil, nil, err
	}
	return meta, &openSnapshot{data, sync.OnceFunc(func() { s.addReader(id, -1) })}, nil
}

func (s *snapshots) addReader(id string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readers[id] += n; s.readers[id] == 0 {
		delete(s.readers, id)
	}
}

type openSnapshot struct {
	io.ReadCloser
	closed func()
}

// Close implements io.Closer.
func (o *openSnapshot) Close() error {
	defer o.closed()
	return o.ReadCloser.Close()
}

// removeOld removes all but the newest snapshots. Those that are open stay until the next call.
func (s *snapshots) removeOld() {
	s.oneRemoves.Lock()
	defer s.oneRemoves.Unlock()
	found, err := s.List()
	for _, old := range found[min(len(found), snapshotsKept):] {
		err = errors.Join(err, s.remove(old.ID))
	}
	if err != nil {
		s.log.Warn("cannot remove an old snapshot, will try again after the next one", "error", err)
	}
}

// remove first makes the snapshot an incomplete one, which the next start removes after a crash.
func (s *snapshots) remove(id string) error {
	path := filepath.Join(s.dir, id)
	s.mu.Lock()
	if s.readers[id] > 0 {
		s.mu.Unlock()
		return nil
	}
	err := os.Rename(path, path+incompleteSuffix)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	if err := durable.Sync(s.dir); err != nil {
		return err
	}
	if err := vfs.RemoveLarge(vfs.OS{}, filepath.Join(path+incompleteSuffix, snapshotData)); err != nil {
		return err
	}
	return os.RemoveAll(path + incompleteSuffix)
}

type snapshotSink struct {
	raft.SnapshotSink
	store  *snapshots
	path   string // of its data
	writer vfs.SyncedWriter
}

// Close implements io.Closer. The snapshot is complete, and replaces the oldest one.
func (s *snapshotSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	s.store.removing.Go(s.store.removeOld)
	return nil
}

// Write implements io.Writer.
func (s *snapshotSink) Write(data []byte) (int, error) { return s.writer.Write(data) }

// Sync syncs the data that has been written so far, except for a small buffer.
func (s *snapshotSink) Sync() error { return durable.Sync(s.path) }
