package blackbox

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// span returns the entries from to to of a term.
func span(from, to, term uint64) (logs []*raft.Log) {
	for index := from; index <= to; index++ {
		logs = append(logs, &raft.Log{Index: index, Term: term, Data: []byte("entry")})
	}
	return logs
}

func checkSpan(t *testing.T, s *Store, first, last uint64) {
	t.Helper()
	from, _ := s.FirstIndex()
	if to, _ := s.LastIndex(); from != first || to != last {
		t.Errorf("the log has entries %d to %d, want %d to %d", from, to, first, last)
	}
}

// fileSnapshots returns a snapshot store in base, with an open snapshot.
func fileSnapshots(t *testing.T, base string, index, term uint64) (raft.SnapshotStore, raft.SnapshotSink) {
	t.Helper()
	snapshots, err := raft.NewFileSnapshotStore(base, 2, io.Discard)
	must(t, err)
	_, transport := raft.NewInmemTransport("a")
	sink, err := snapshots.Create(raft.SnapshotVersionMax, index, term, raft.Configuration{}, 1, transport)
	must(t, err)
	t.Cleanup(func() { sink.Cancel() })
	return snapshots, sink
}

func TestOnlyASnapshotExcusesAGap(t *testing.T) {
	for name, c := range map[string]struct {
		base                 string // of the snapshots; the store is in app/raft
		index, term          uint64
		option, open, refuse bool
		batch                []*raft.Log
	}{
		"beside the store":         {base: "app", index: 9, term: 2},
		"in the store":             {base: "app/raft", index: 9, term: 1},
		"in their own directory":   {base: "app/snapshots", index: 9, term: 2},
		"elsewhere, with option":   {base: "other", index: 9, term: 2, option: true},
		"elsewhere":                {base: "other", index: 9, term: 2, refuse: true},
		"of another node":          {base: "app/node-2", index: 9, term: 2, refuse: true},
		"unfinished":               {base: "app", index: 9, term: 2, open: true, refuse: true},
		"too old":                  {base: "app", index: 8, term: 2, refuse: true},
		"too old, with option":     {base: "app", index: 8, term: 2, option: true, refuse: true},
		"beyond the entries":       {base: "app", index: 10, term: 2, refuse: true},
		"of a later term":          {base: "app", index: 9, term: 3, refuse: true},
		"before a batch with gaps": {base: "app", index: 9, term: 2, refuse: true, batch: span(13, 13, 2)},
		"before a large entry": {base: "app", index: 9, term: 2, refuse: true,
			batch: []*raft.Log{{Index: 12, Term: 2, Data: make([]byte, 101)}}},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			snapshots, sink := fileSnapshots(t, filepath.Join(root, c.base), c.index, c.term)
			if !c.open {
				must(t, sink.Close())
			}
			opts := []Option{WithMaxEntrySize(100)}
			if c.option {
				opts = append(opts, WithSnapshots(snapshots))
			}
			s := mustOpen(t, filepath.Join(root, "app", "raft"), opts...)
			defer s.Close()
			must(t, s.StoreLogs(span(1, 3, 1)), s.StageCommitIndex(10))
			err := s.StoreLogs(append(span(10, 11, 2), c.batch...))
			if c.refuse {
				if gap := new(logstore.ContiguityError); !errors.As(err, &gap) || !strings.Contains(err.Error(), "WithSnapshots") {
					t.Errorf("StoreLogs: %v; want a gap, and the name of the option", err)
				}
				checkSpan(t, s, 1, 3)
				return
			}
			must(t, err)
			checkSpan(t, s, 10, 11)
			if commit, _ := s.GetCommitIndex(); commit != 10 {
				t.Errorf("commit index %d, want the staged one", commit)
			}
		})
	}
}

// A process that is killed may have renamed its snapshot without a sync.
func TestLogStaysUntilItsSnapshotIsDurable(t *testing.T) {
	dir := filepath.Join(memDir, "snapshots")
	fs := memWith(map[string][]byte{filepath.Join(dir, "2-9-1", "meta.json"): []byte(`{"Index":9,"Term":2}`)})
	s := mustOpen(t, memDir, onMem(fs))
	defer s.Close()
	must(t, s.StoreLogs(span(1, 3, 1)))
	fs.Hook = func(op memfs.Op) (v memfs.Verdict) {
		if op.Kind == memfs.SyncDir && op.Name == dir {
			v.Err = syscall.EIO
		}
		return v
	}
	if err := s.StoreLogs(span(10, 10, 2)); !errors.Is(err, syscall.EIO) {
		t.Errorf("StoreLogs: %v", err)
	}
	checkSpan(t, s, 1, 3)
}

// A leader whose answers were lost sends a snapshot that ends inside the log of its follower.
func TestInstalledSnapshotKeepsConfirmedEntries(t *testing.T) {
	for name, c := range map[string]struct{ index, term, first, last uint64 }{
		"the log continues it":   {index: 5, term: 2, first: 1, last: 9},
		"the log has diverged":   {index: 5, term: 3},
		"the log ends before it": {index: 12, term: 2},
	} {
		t.Run(name, func(t *testing.T) {
			snapshots := raft.NewInmemSnapshotStore()
			s := mustOpen(t, memDir, onMem(memfs.New()), WithSnapshots(snapshots))
			defer s.Close()
			must(t, s.StoreLogs(span(1, 9, 2)))
			conf := raft.DefaultConfig()
			conf.LocalID, conf.Logger = "follower", hclog.NewNullLogger()
			addr, transport := raft.NewInmemTransport("follower")
			node, err := raft.NewRaft(conf, &countFSM{}, s, s, snapshots, transport)
			must(t, err)
			defer func() { node.Shutdown().Error() }()

			_, leader := raft.NewInmemTransportWithTimeout("leader", time.Minute)
			leader.Connect(addr, transport)
			var answer raft.InstallSnapshotResponse
			must(t, leader.InstallSnapshot("follower", addr, &raft.InstallSnapshotRequest{
				RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
				SnapshotVersion: raft.SnapshotVersionMax, Term: 3, LastLogIndex: c.index, LastLogTerm: c.term,
				Configuration: raft.EncodeConfiguration(raft.Configuration{}),
			}, &answer, strings.NewReader("")))
			if !answer.Success {
				t.Fatal("the snapshot was refused")
			}
			checkSpan(t, s, c.first, c.last)
		})
	}
}
