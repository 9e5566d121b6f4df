package raftcluster

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate"
)

// hashicorp/raft v1.8.0 added an interface that older versions lack. Raft looks for it at
// run time, so a store without it would still compile.
var _ raft.CommitTrackingLogStore = logstore.Store(nil)

// on returns an OpenStore for a kind of store on disk.
func on(k migrate.Kind) OpenStore {
	return func(t testing.TB, dir string) logstore.Store {
		s, err := k.Open(dir + "-" + k.Name)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

// inMemory opens the same store every time during a test.
func inMemory() OpenStore {
	m := logstore.NewMemory()
	return func(testing.TB, string) logstore.Store {
		m = m.Clone()
		m.DropStaged()
		return m
	}
}

// same returns n times the same kind of store.
func same(n int, open func() OpenStore) []OpenStore {
	var stores []OpenStore
	for range n {
		stores = append(stores, open())
	}
	return stores
}

func jsonl() OpenStore { return on(migrate.JSONL()) }

// mixtures are the clusters that every scenario runs on.
func mixtures() map[string][]OpenStore {
	return map[string][]OpenStore{
		"3 jsonl":                      same(3, jsonl),
		"5 jsonl":                      same(5, jsonl),
		"jsonl, boltdb, memory":        {jsonl(), on(migrate.BoltDB()), inMemory()},
		"jsonl, wal, memory":           {jsonl(), on(migrate.WAL()), inMemory()},
		"2 jsonl, boltdb, wal, memory": {jsonl(), jsonl(), on(migrate.BoltDB()), on(migrate.WAL()), inMemory()},
	}
}

// everywhere runs a scenario on each of the mixtures.
func everywhere(t *testing.T, scenario func(*Cluster)) {
	for name, stores := range mixtures() {
		t.Run(name, func(t *testing.T) {
			c := New(t, stores...)
			c.Write(5)
			scenario(c)
			c.Check()
			c.CheckLogs()
		})
	}
}

// TestElections stops one leader after the other as long as a quorum remains, and starts
// them again.
//
//test:long
func TestElections(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		for range 2 {
			var stopped []*Node
			for range (len(c.Nodes) - 1) / 2 {
				l := c.Leader()
				c.Stop(l)
				stopped = append(stopped, l)
				c.Write(5)
			}
			for _, n := range stopped {
				c.Start(n)
			}
			c.Write(5)
		}
	})
}

// TestFullRestart stops all nodes and starts them again, three times.
//
//test:long
func TestFullRestart(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		for range 3 {
			nodes := c.Running()
			for _, n := range nodes {
				c.Stop(n)
			}
			for _, n := range nodes {
				c.Start(n)
			}
			c.Write(5)
		}
	})
}

// TestLeaderCutOff separates a leader with entries that no other node has. It must delete
// them when it reconnects.
//
//test:long
func TestLeaderCutOff(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		old := c.Leader()
		rest := c.Others(old)
		c.Net.Cut(IDs(old), IDs(rest...))
		for range 3 {
			old.Raft.Apply([]byte("never acknowledged"), 0)
		}
		c.Refused(old)
		c.Write(10, rest...)
		c.Net.Heal()
		c.Write(5)
	})
}

// TestMinorityCutOff separates the largest possible minority.
//
//test:long
func TestMinorityCutOff(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		l := c.Leader()
		spared := c.Others(l)[:(len(c.Nodes)-1)/2]
		c.Net.Cut(IDs(spared...), IDs(c.Others(spared...)...))
		c.Write(10, c.Others(spared...)...)
		c.Net.Heal()
		c.Write(5)
	})
}

// TestOneWay loses the requests to a follower, then its answers to the leader, so that
// the follower stores entries without the leader knowing.
//
//test:long
func TestOneWay(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		l := c.Leader()
		f := c.Others(l)[0]
		for _, n := range c.Others(f) {
			c.Net.LoseRequests(f.ID, n.ID)
		}
		c.Write(5, c.Others(f)...)
		c.Net.Heal()
		l = c.Leader()
		f = c.Others(l)[0]
		c.Net.LoseAnswers(l.ID, f.ID)
		c.Write(5)
		c.Net.Heal()
		c.Write(5)
	})
}

// TestSnapshotInstall restarts a node after the leader has deleted the entries that it
// lacks.
//
//test:long
func TestSnapshotInstall(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		for _, late := range c.Others(c.Leader()) {
			stopped := late.Raft
			c.Stop(late)
			c.Write(4 * trailingLogs)
			c.Check() // a snapshot has only what its node has applied
			for _, n := range c.Running() {
				if err := n.Raft.Snapshot().Error(); err != nil {
					c.t.Fatal(err)
				}
			}
			l := c.Leader()
			first, err := l.Store.FirstIndex()
			if err != nil {
				c.t.Fatal(err)
			}
			if last := stopped.LastIndex(); last >= first {
				c.t.Fatalf("node %s has entries up to %d: no snapshot is needed", late.ID, last)
			}
			c.Start(late)
			c.Write(5)
			c.Check()
		}
	})
}

// TestUserRestore replaces the whole state by a snapshot.
//
//test:long
func TestUserRestore(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		c.Check() // whichever node leads has applied every command
		l := c.Leader()
		before := l.fsm.all()
		snap := l.Raft.Snapshot()
		if err := snap.Error(); err != nil {
			c.t.Fatal(err)
		}
		meta, r, err := snap.Open()
		if err != nil {
			c.t.Fatal(err)
		}
		defer r.Close()
		acked := slices.Clone(c.acked)
		c.Write(10)
		var content bytes.Buffer
		if _, err := content.ReadFrom(r); err != nil {
			c.t.Fatal(err)
		}
		c.until("restoring", func() error {
			l = c.Leader()
			return l.Raft.Restore(meta, bytes.NewReader(content.Bytes()), patience)
		})
		c.acked = acked // commands after the snapshot are gone, as intended
		if got := l.fsm.all(); !slices.Equal(got, before) {
			c.t.Errorf("after the restore there are %d commands, want %d", len(got), len(before))
		}
		c.Write(10)
	})
}

// TestLeadershipTransfer transfers leadership to one node after the other.
//
//test:long
func TestLeadershipTransfer(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		for _, n := range c.Nodes {
			c.until(fmt.Sprintf("a transfer to node %s", n.ID), func() error {
				l := c.Leader()
				if l == n {
					return nil
				}
				return l.Raft.LeadershipTransferToServer(n.ID, n.Address).Error()
			})
			c.Write(5)
		}
	})
}

// TestMembership adds a node, first without a vote, and removes the leader.
//
//test:long
func TestMembership(t *testing.T) {
	everywhere(t, func(c *Cluster) {
		added := c.Add(jsonl())
		c.until("adding a nonvoter",
			func() error { return c.Leader().Raft.AddNonvoter(added.ID, added.Address, 0, patience).Error() })
		c.Write(5)
		c.until("giving it a vote",
			func() error { return c.Leader().Raft.AddVoter(added.ID, added.Address, 0, patience).Error() })
		c.Write(5)
		gone := c.Leader() // chosen once, because an attempt that fails may still remove it
		c.until("removing the leader", func() error { return c.Leader().Raft.RemoveServer(gone.ID, 0, patience).Error() })
		c.Stop(gone)
		c.Write(5)
	})
}

// TestRollingMigration moves a cluster from raft-boltdb to jsonlstore and on to raft-wal,
// a node at a time, and writes all the time.
//
//test:long
func TestRollingMigration(t *testing.T) {
	bolt := on(migrate.BoltDB())
	c := New(t, bolt, bolt, bolt)
	c.Write(20)
	place := make(map[*Node]migrate.Location)
	for _, n := range c.Nodes {
		place[n] = migrate.Location{Kind: migrate.BoltDB(), Path: n.Dir() + "-boltdb"}
	}
	for round, next := range []migrate.Kind{migrate.JSONL(), migrate.WAL(), migrate.JSONL(), migrate.BoltDB()} {
		for _, n := range c.Nodes {
			c.Stop(n)
			c.Write(3)
			to := migrate.Location{Kind: next, Path: fmt.Sprintf("%s-%d", n.Dir(), round)}
			if _, err := migrate.Run(t.Context(), place[n], to, migrate.Options{}); err != nil {
				t.Fatal(err)
			}
			place[n] = to
			n.Replace(func(t testing.TB, _ string) logstore.Store {
				s, err := next.Open(to.Path)
				if err != nil {
					t.Fatal(err)
				}
				return s
			})
			c.Start(n)
			c.Write(3)
		}
		c.Check()
	}
	c.CheckLogs()
}
