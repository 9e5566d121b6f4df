package blackbox

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
)

// TestWindowsClusterOfThree runs a cluster over TCP with small parts. Three times the leader stops, the others go on
// and shorten their logs, and it returns. Then all restart, and each must have every acknowledged command.
func TestWindowsClusterOfThree(t *testing.T) {
	var members raft.Configuration
	var transports []*raft.NetworkTransport
	for i := range 3 {
		trans, err := raft.NewTCPTransport("127.0.0.1:0", nil, 2, time.Second, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		defer trans.Close()
		transports = append(transports, trans)
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Address: trans.LocalAddr()})
	}
	dirs, nodes := []string{t.TempDir(), t.TempDir(), t.TempDir()}, make([]*node, 3)
	start := func(i int) {
		nodes[i] = startMember(t, dirs[i], members, i, keptOpen{transports[i]}, 500*time.Millisecond, onDiskInParts(1000))
	}
	for i := range nodes {
		start(i)
		defer func() { nodes[i].stop(t) }()
	}
	var acked []string
	commit := func(commands int) (leader int) {
		for range commands {
			command := fmt.Sprint("command-", len(acked))
			awaitCluster(t, command, func() bool {
				leader = slices.IndexFunc(nodes, func(n *node) bool { return n.raft.State() == raft.Leader })
				return leader >= 0 && nodes[leader].raft.Apply([]byte(command), 0).Error() == nil
			})
			acked = append(acked, command)
		}
		return leader
	}
	for range 3 {
		old := commit(10)
		nodes[old].stop(t)
		if err := nodes[commit(20)].raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		start(old)
		awaitCluster(t, "the return of the old leader", func() bool { return nodes[old].fsm.has(acked) })
	}
	for i, n := range nodes {
		n.stop(t)
		if r, err := Verify(dirs[i]); err != nil || !r.OK() {
			t.Fatalf("node %d: Verify: %+v, %v", i, r, err)
		}
	}
	for i := range nodes {
		start(i)
	}
	commit(1)
	for _, n := range nodes {
		awaitCluster(t, "all commands after the restart", func() bool { return n.fsm.has(acked) })
	}
}

// keptOpen hides Close from Raft, so that a node keeps its port during a restart.
type keptOpen struct{ raft.Transport }

// SetHeartbeatHandler ignores the handler, which would outlive its node.
func (keptOpen) SetHeartbeatHandler(func(raft.RPC)) {}

// has reports whether exactly these commands were applied. One whose result was unknown may have been repeated.
func (f *countFSM) has(commands []string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Equal(slices.Compact(slices.Clone(f.applied)), commands)
}

func awaitCluster(t *testing.T, what string, done func() bool) {
	t.Helper()
	ticks, deadline := time.Tick(5*time.Millisecond), time.After(time.Minute)
	for !done() {
		select {
		case <-ticks:
		case <-deadline:
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}
