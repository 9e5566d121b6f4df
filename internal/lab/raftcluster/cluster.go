package raftcluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Timing of a cluster: short enough for tests, and long enough for a busy machine
// under the race detector.
const (
	electionTimeout = 200 * time.Millisecond
	leaseTimeout    = 150 * time.Millisecond
	commitTimeout   = 5 * time.Millisecond
	networkTimeout  = 500 * time.Millisecond
	trailingLogs    = 10
	maxPool         = 3

	// rpcsInFlight is well above the default of 2, with which hashicorp/raft v1.8.0
	// can block forever: a replication goroutine waits to send, but the one that
	// decodes its answers has ended because the follower is in a later term. Then
	// Shutdown never returns.
	rpcsInFlight = 32

	// patience bounds the wait for everything that must happen.
	patience  = 60 * time.Second
	pollEvery = 2 * time.Millisecond
)

// OpenStore opens the store of a node in the node's own directory. For a store in memory,
// it must return the same one every time.
type OpenStore func(t testing.TB, dir string) logstore.Store

// Node is one node of a Cluster.
type Node struct {
	ID      raft.ServerID
	Address raft.ServerAddress
	Raft    *raft.Raft     // nil while the node is stopped
	Store   logstore.Store // likewise

	dir   string
	open  OpenStore
	fsm   *fsm
	trans *transport
}

// transport can wait for its heartbeats. Raft handles them outside its own goroutines, so Shutdown does not wait for
// them, and one with a new term panics on a closed store.
type transport struct {
	*raft.NetworkTransport
	heartbeats sync.RWMutex
}

// SetHeartbeatHandler implements raft.Transport.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		t.heartbeats.RLock()
		defer t.heartbeats.RUnlock()
		handle(rpc)
	})
}

// Close returns when no heartbeat is being handled. Raft ignores later ones after its shutdown.
func (t *transport) Close() error {
	t.heartbeats.Lock()
	defer t.heartbeats.Unlock()
	return t.NetworkTransport.Close()
}

// Cluster is a set of nodes on a network. Its methods fail the test on errors and
// must be called from the test's goroutine.
type Cluster struct {
	Net   *Network
	Nodes []*Node

	t     testing.TB
	acked []string // acknowledged commands
	count int
}

// New starts a cluster with one voter for each store, and stops it when the test
// ends.
func New(t testing.TB, stores ...OpenStore) *Cluster {
	t.Helper()
	c := &Cluster{Net: newNetwork(), t: t}
	t.TempDir() // created first, so that it is removed last, after the nodes have stopped
	t.Cleanup(c.close)
	var first raft.Configuration
	for _, open := range stores {
		n := c.add(open)
		first.Servers = append(first.Servers, raft.Server{ID: n.ID, Address: n.Address})
	}
	if err := c.Nodes[0].Raft.BootstrapCluster(first).Error(); err != nil {
		t.Fatal(err)
	}
	return c
}

// add starts a node that is not a member yet.
func (c *Cluster) add(open OpenStore) *Node {
	c.t.Helper()
	n := &Node{ID: raft.ServerID(fmt.Sprint(len(c.Nodes) + 1)), dir: c.t.TempDir(), open: open}
	c.Nodes = append(c.Nodes, n)
	c.Start(n)
	return n
}

// Add starts another node, with an empty store.
func (c *Cluster) Add(open OpenStore) *Node {
	c.t.Helper()
	return c.add(open)
}

// Start starts a stopped node with its old address and directory.
func (c *Cluster) Start(n *Node) {
	c.t.Helper()
	n.fsm = &fsm{}
	n.Store = n.open(c.t, filepath.Join(n.dir, "log"))
	address := string(n.Address)
	if address == "" {
		address = freeport.Addr(c.t)
	}
	var l *layer
	c.until("listening on "+address, func() (err error) { l, err = c.Net.listen(n.ID, address); return err })
	n.Address = raft.ServerAddress(l.Addr().String())
	quiet := hclog.NewNullLogger()
	n.trans = &transport{NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: l,
		MaxPool: maxPool, MaxRPCsInFlight: rpcsInFlight, Timeout: networkTimeout, Logger: quiet})}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(n.dir, 2, quiet)
	if err != nil {
		c.t.Fatal(err)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = n.ID, quiet
	conf.HeartbeatTimeout, conf.ElectionTimeout = electionTimeout, electionTimeout
	conf.LeaderLeaseTimeout, conf.CommitTimeout, conf.TrailingLogs = leaseTimeout, commitTimeout, trailingLogs
	if n.Raft, err = raft.NewRaft(conf, n.fsm, n.Store, n.Store, snapshots, n.trans); err != nil {
		c.t.Fatalf("node %s: %v", n.ID, err)
	}
}

// Stop stops a node and closes its store.
func (c *Cluster) Stop(n *Node) {
	c.t.Helper()
	err := n.Raft.Shutdown().Error()
	if closeErr := n.trans.Close(); err == nil {
		err = closeErr
	}
	if closeErr := n.Store.Close(); err == nil {
		err = closeErr
	}
	n.Raft, n.Store = nil, nil
	if err != nil {
		c.t.Errorf("stopping node %s: %v", n.ID, err)
	}
}

// Replace makes a stopped node use another store when it starts.
func (n *Node) Replace(open OpenStore) { n.open = open }

// Dir returns the directory of the node's store.
func (n *Node) Dir() string { return filepath.Join(n.dir, "log") }

func (c *Cluster) close() {
	for _, n := range c.Nodes {
		if n.Raft != nil {
			c.Stop(n)
		}
	}
}

// until repeats try until it succeeds, and fails the test after patience.
func (c *Cluster) until(what string, try func() error) {
	c.t.Helper()
	var err error
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		if err = try(); err == nil {
			return
		}
		wait := time.NewTimer(pollEvery)
		<-wait.C
	}
	c.t.Fatalf("%s: %v", what, err)
}

// Running returns the running nodes.
func (c *Cluster) Running() []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return n.Raft == nil })
}

// IDs returns the IDs of nodes.
func IDs(nodes ...*Node) []raft.ServerID {
	var ids []raft.ServerID
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

// Leader waits until one of the given nodes, or of all running ones, is leader and
// reaches a quorum.
func (c *Cluster) Leader(among ...*Node) *Node {
	c.t.Helper()
	if len(among) == 0 {
		among = c.Running()
	}
	var leader *Node
	c.until("a leader", func() error {
		for _, n := range among {
			if n.Raft.State() == raft.Leader && n.Raft.VerifyLeader().Error() == nil {
				leader = n
				return nil
			}
		}
		return fmt.Errorf("none of the nodes %v leads", IDs(among...))
	})
	return leader
}

// Others returns the running nodes except the given ones.
func (c *Cluster) Others(but ...*Node) []*Node {
	return slices.DeleteFunc(c.Running(), func(n *Node) bool { return slices.Contains(but, n) })
}

// Write writes count commands that the leader among the given nodes acknowledges. A
// command without an acknowledgement may still be applied; Write then tries a new
// one.
func (c *Cluster) Write(count int, among ...*Node) {
	c.t.Helper()
	for range count {
		c.until("writing", func() error {
			c.count++
			command := fmt.Sprintf("command %d", c.count)
			if err := c.Leader(among...).Raft.Apply([]byte(command), time.Second).Error(); err != nil {
				return err
			}
			c.acked = append(c.acked, command)
			return nil
		})
	}
}

// Refused checks that a node does not acknowledge a command.
func (c *Cluster) Refused(n *Node) {
	c.t.Helper()
	c.count++
	if err := n.Raft.Apply(fmt.Appendf(nil, "command %d", c.count), networkTimeout).Error(); err == nil {
		c.t.Errorf("node %s acknowledged a command without a quorum", n.ID)
	}
}

// Check waits until all running nodes have applied the same commands: every
// acknowledged one, and none twice.
func (c *Cluster) Check() {
	c.t.Helper()
	var leader *Node // a later one may not have applied everything yet
	c.until("a barrier", func() error { leader = c.Leader(); return leader.Raft.Barrier(patience).Error() })
	want := leader.fsm.all()
	for _, n := range c.Others(leader) {
		c.until(fmt.Sprintf("node %s catching up", n.ID), func() error {
			if got := n.fsm.all(); !slices.Equal(got, want) {
				return fmt.Errorf("it has applied %d commands, node %s %d", len(got), leader.ID, len(want))
			}
			return nil
		})
	}
	seen := make(map[string]bool, len(want))
	for _, command := range want {
		if seen[command] {
			c.t.Errorf("%q was applied twice", command)
		}
		seen[command] = true
	}
	for _, command := range c.acked {
		if !seen[command] {
			c.t.Errorf("%q was acknowledged and is lost", command)
		}
	}
}

// CheckLogs compares the committed entries that the logs of the running nodes have
// in common.
func (c *Cluster) CheckLogs() {
	c.t.Helper()
	type first struct {
		log  raft.Log
		node raft.ServerID
	}
	seen := make(map[uint64]first)
	for _, n := range c.Running() {
		from, err := n.Store.FirstIndex()
		if err != nil {
			c.t.Fatal(err)
		}
		for i := from; i > 0 && i <= n.Raft.CommitIndex(); i++ {
			var l raft.Log
			if err := n.Store.GetLog(i, &l); err != nil {
				if now, _ := n.Store.FirstIndex(); now > i {
					continue // truncated in the meantime
				}
				c.t.Fatalf("node %s, entry %d: %v", n.ID, i, err)
			}
			if l.Index != i {
				c.t.Fatalf("node %s: entry %d has index %d", n.ID, i, l.Index)
			}
			if other, ok := seen[i]; !ok {
				seen[i] = first{l, n.ID}
			} else if l.Term != other.log.Term || l.Type != other.log.Type || string(l.Data) != string(other.log.Data) {
				c.t.Errorf("entry %d: node %s has %v of term %d, node %s %v of term %d",
					i, n.ID, l.Type, l.Term, other.node, other.log.Type, other.log.Term)
			}
		}
	}
}
