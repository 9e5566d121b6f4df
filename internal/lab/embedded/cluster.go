package embedded

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/protocol"
)

// patience bounds every wait of these tests. It is much longer than necessary, because
// machines that run tests are slow and shared.
const patience = 60 * time.Second

// SteadyTimeout is a health check timeout that outlasts the stalls of a busy machine. See Cluster.Elect.
const SteadyTimeout = 5 * time.Second

// Cluster is a cluster of nodes in this process, on loopback.
type Cluster struct {
	t     *testing.T
	Addrs []string
	dir   string
	Nodes map[protocol.NodeID]*ha.Node
	dbs   map[protocol.NodeID]*Database
	disks map[protocol.NodeID]*hungDisk

	witness protocol.NodeID // the witness; NoNode: there is none
	maxLag  uint64          // max_failover_lag of nodes started from now on
	timeout time.Duration   // health check timeout of nodes started from now on
}

// Start starts three nodes.
func Start(t *testing.T) *Cluster {
	return startWithWitness(t, protocol.NoNode)
}

// Plan returns a cluster with addresses for a number of nodes, and starts none. The end of the test stops its Nodes.
func Plan(t *testing.T, nodes int) *Cluster {
	c := &Cluster{t: t, timeout: time.Second, dir: t.TempDir(), Nodes: map[protocol.NodeID]*ha.Node{},
		dbs:   map[protocol.NodeID]*Database{},
		disks: map[protocol.NodeID]*hungDisk{}}
	for len(c.Addrs) < nodes {
		if addr := freeport.Addr(t); !slices.Contains(c.Addrs, addr) {
			c.Addrs = append(c.Addrs, addr)
		}
	}
	t.Cleanup(func() {
		for len(c.Nodes) > 0 {
			c.Stop(c.nextToStop())
		}
	})
	return c
}

// nextToStop prefers the primary. As the last node, it would wait for a successor until its timeout.
func (c *Cluster) nextToStop() (id protocol.NodeID) {
	for id = range c.Nodes {
		if Core(c.Nodes[id]).Driver.Status().Role == protocol.RolePrimary {
			break
		}
	}
	return id
}

func startWithWitness(t *testing.T, witness protocol.NodeID) *Cluster {
	c := Plan(t, 3)
	c.witness = witness
	for id := range protocol.NodeID(3) {
		c.start(id + 1)
	}
	return c
}

// startSteady starts three nodes, for a test that needs no election and would fail in one.
func startSteady(t *testing.T) *Cluster {
	c := Plan(t, 3)
	c.timeout = SteadyTimeout
	for id := range protocol.NodeID(3) {
		c.start(id + 1)
	}
	c.Elect()
	return c
}

// Elect spares a new cluster the timeout before its first election.
func (c *Cluster) Elect() {
	c.t.Helper()
	for _, n := range c.Nodes {
		Await(c.t, "the cluster is founded", func() bool { return len(Core(n).Consensus.Voters()) > 0 })
	}
	candidate := Core(c.Nodes[1]).Consensus
	if leader, _ := candidate.Leader(); leader == protocol.NoNode {
		if err := candidate.Stand(c.Context()); err != nil {
			c.t.Fatal(err)
		}
	}
}

// Config returns the settings of a node.
func (c *Cluster) Config(id protocol.NodeID) ha.Config {
	return ha.Config{
		Witness:        id == c.witness,
		MaxFailoverLag: c.maxLag,
		NodeID:         id,
		Nodes:          c.Addrs,
		Credentials:    ha.Credentials{Secret: ha.NewSecret(bytes.Repeat([]byte("k"), 32))},
		DataDir:        filepath.Join(c.dir, id.String()),
		DatabaseAddr:   "db" + id.String() + ":5433",
		// Slow enough for the race detector on a busy machine.
		HealthCheckInterval: 50 * time.Millisecond,
		HealthCheckTimeout:  c.timeout,
		ElectionTimeout:     2 * c.timeout,
	}
}

func (c *Cluster) start(id protocol.NodeID) {
	c.t.Helper()
	db, disk := &Database{}, &hungDisk{FS: vfs.OS{}}
	prepared, err := ha.Prepare(c.t.Context(), c.Config(id))
	if err != nil {
		c.t.Fatalf("node %d: %v", id, err)
	}
	files(prepared).Probe.Disk = disk
	var given ha.Database
	if id != c.witness {
		given, c.dbs[id] = db, db
	}
	node, err := prepared.Open(c.t.Context(), given)
	if err != nil {
		c.t.Fatalf("node %d: %v", id, err)
	}
	c.Nodes[id], c.disks[id] = node, disk
}

// Stop closes a node.
func (c *Cluster) Stop(id protocol.NodeID) {
	if err := c.Nodes[id].Close(); err != nil {
		c.t.Errorf("closing node %d: %v", id, err)
	}
	delete(c.Nodes, id)
}

// Await waits until condition holds, and fails the test if that takes too long.
func Await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting: %s", what)
		}
	}
}

// Primary waits until every running node agrees on a primary other than not.
func (c *Cluster) Primary(not protocol.NodeID) (agreed protocol.NodeID) {
	c.t.Helper()
	Await(c.t, fmt.Sprintf("all nodes agree on a primary that is not %d", not), func() bool {
		agreed = protocol.NoNode
		for _, n := range c.Nodes {
			s := n.Status()
			if s.Primary == protocol.NoNode || s.Primary == not || agreed != protocol.NoNode && s.Primary != agreed {
				return false
			}
			agreed = s.Primary
		}
		epoch, open := c.Nodes[agreed].Guard().Epoch()
		return open && c.Nodes[agreed].Guard().Check(epoch) == nil
	})
	return agreed
}

// Context returns the context for one step of a test.
func (c *Cluster) Context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}
