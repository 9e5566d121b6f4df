package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A replica that returns counts towards the quorum immediately: when the other replica
// dies, commits continue.
func TestReturnedReplicaCountsAtOnce(t *testing.T) {
	slow(t)
	const bound = 2 * time.Second // the target is 1 s
	n := startNodes(t, 3)
	if took := commitAfterAbsence(t, n, 0); took > bound {
		t.Fatalf("control: a commit takes %v after the death of a replica", took)
	}
	// The backoff starts at 10 ms and doubles with each failure. The wait of 5.12 s begins
	// after 5.6 s.
	if took := commitAfterAbsence(t, n, 6500*time.Millisecond); took > bound {
		t.Fatalf("no commit for %v, with two of three nodes connected", took.Round(time.Millisecond))
	}
}

// commitAfterAbsence kills a replica, starts it again after a while, kills the other one, and returns how long the next
// commit takes. In the end all nodes run.
func commitAfterAbsence(t *testing.T, n *nodes, away time.Duration) time.Duration {
	n.makePrimary(1)
	n.must(n.Kill(3))
	time.Sleep(away) // the test measures the effect of the length of the absence
	n.must(n.Start(3))
	await(t, "node 3 receives the leader's heartbeats", func() bool {
		r, err := n.ask(within(t, time.Second), 3, http.MethodGet, "/v1/status", "")
		if err != nil {
			return false
		}
		var status struct{ Leader protocol.NodeID }
		r.decode(t, &status)
		return status.Leader == 1
	})
	n.must(n.Kill(2))
	killed := time.Now()
	n.putKey(1, "key", "value")
	took := time.Since(killed)
	n.must(n.Start(2))
	settle(t, n.Cluster)
	return took
}

// The leader stops while it sends a snapshot to a follower. The other two nodes run and are connected, so one of them
// becomes primary.
func TestFailoverWhileSnapshotIsSent(t *testing.T) {
	slow(t)
	const bound = 6 * time.Second // 2 s on a quiet machine
	n := startNodes(t, 3)
	takeover := func(old localcluster.Status, stopped func()) (took time.Duration, ok bool) {
		n.must(n.Pause(old.NodeID))
		stopped()
		began := time.Now()
		_, err := n.WaitPrimary(within(t, bound), old.Epoch)
		if n.Exited() != nil {
			t.Fatal(err)
		}
		took = time.Since(began).Round(time.Millisecond)
		n.must(n.Resume(old.NodeID))
		return took, err == nil
	}
	if took, ok := takeover(settle(t, n.Cluster), func() {}); !ok {
		t.Fatalf("control: no other primary %v after the leader was stopped", took)
	}
	settle(t, n.Cluster)
	for id := protocol.NodeID(1); id <= 3; id++ {
		n.must(n.Kill(id))
	}
	n.growState(1, 2)
	n.must(n.Start(1))
	n.must(n.Start(2))
	leader := settle(t, n.Cluster)
	n.must(n.Start(3))
	receiving := func() bool {
		parts, err := filepath.Glob(filepath.Join(n.Node(3).StateDir(), "snapshots", "*.tmp", "state.bin"))
		return err == nil && len(parts) > 0
	}
	await(t, "node 3 receives a snapshot", receiving)
	took, ok := takeover(leader, func() {
		if !receiving() {
			t.Fatal("node 3 had the snapshot before the leader was stopped: make the state larger")
		}
	})
	if !ok {
		t.Fatalf("no primary for %v, with two of three nodes connected", took)
	}
	t.Logf("another primary after %v", took)
}

// growState gives stopped nodes a replicated state of 10 MiB, all of it in a snapshot and none in the log.
func (n *nodes) growState(ids ...protocol.NodeID) {
	n.t.Helper()
	const values, valueLen = 80, 128 << 10
	var last []uint64
	for _, id := range ids {
		dir := n.Node(id).StateDir()
		store, err := jsonlstore.Open(dir)
		n.must(err)
		index, err := store.LastIndex()
		n.must(err)
		last = append(last, index)
		var entry raft.Log
		n.must(store.GetLog(index, &entry))
		var entries []*raft.Log
		for i := range uint64(values) {
			write := command.KvWrite{Key: fmt.Appendf(nil, "key-%d", i), Value: bytes.Repeat([]byte{'a' + byte(i%26)}, valueLen)}
			data, err := command.Encode(write)
			n.must(err)
			entries = append(entries, &raft.Log{Index: index + 1 + i, Term: entry.Term, Type: raft.LogCommand, Data: data})
		}
		n.must(store.StoreLogs(entries))
		snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, 1, hclog.NewNullLogger())
		n.must(err)
		var voters raft.Configuration
		for _, node := range n.Nodes() {
			voters.Servers = append(voters.Servers,
				raft.Server{ID: raft.ServerID(node.ID.String()), Address: raft.ServerAddress(node.Addr)})
		}
		_, transport := raft.NewInmemTransport("")
		config := raft.DefaultConfig()
		config.LocalID, config.Logger = raft.ServerID(id.String()), hclog.NewNullLogger()
		n.must(raft.RecoverCluster(config, fsm.New(nil), store, store, snapshots, transport, voters))
		n.must(store.Close())
	}
	if last[0] != last[1] {
		n.t.Fatalf("the logs of nodes %v end at %v: want the same end", ids, last)
	}
}
