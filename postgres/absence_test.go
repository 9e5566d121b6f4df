package postgres

import (
	"context"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// outdate makes the restart in advance of a replica due.
func (c *cluster) outdate(id protocol.NodeID) {
	db := c.nodes[id-1]
	db.PrepareQuorum(protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil))
	db.update(func() { db.outdated = db.outdated.Add(-time.Hour) })
	db.follower.poke()
}

// handOverWithout hands over to node 2 when a replica has lost its stream. resume lets it open the next one.
func (c *cluster) handOverWithout(id protocol.NodeID, resume func()) {
	c.t.Helper()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication", "1")
	time.AfterFunc(time.Second, resume)
	c.handOver(lastGrace)
	c.untilLevel(id)
}

func TestHandoverDuringAReturnToTheRelay(t *testing.T) {
	c := directCluster(t, "")
	c.untilRows(2, "1")
	resume := c.suspend(2, "backend_type = 'startup'")
	c.configure(2, waySetting+" = relay")
	c.handOverWithout(2, resume)
}

func TestHandoverDuringARestartInAdvance(t *testing.T) {
	c := workingCluster(t, waySetting+" = relay")
	c.untilRows(2, "1")
	resume := c.suspend(2, "backend_type = 'background writer'")
	c.outdate(2)
	c.handOverWithout(2, resume)
}

func TestHandoverDuringAnOrderedRestart(t *testing.T) {
	c := workingCluster(t, waySetting+" = relay")
	c.untilRows(2, "1")
	resume := c.suspend(2, "backend_type = 'background writer'")
	restarted, ctx := make(chan error), c.within()
	go func() { restarted <- c.nodes[1].restartServer(ctx) }()
	c.handOverWithout(2, resume)
	check(t, <-restarted)
}

func TestReplicaKeepsItsStreamDuringAHandover(t *testing.T) {
	c := workingCluster(t, waySetting+" = relay")
	c.untilWay(2, relayWay, waySetting)
	c.untilRows(2, "1")
	primary, replica := c.nodes[0], c.nodes[1]
	server := replica.server.postmaster.Current()
	primary.update(func() { primary.phase = handingOver })
	check(t, replica.lock(c.within()))
	c.outdate(2)
	next, err := replica.follower.takeStep()
	replica.unlock()
	if kept := replica.server.postmaster.Current() == server; next != renew || err != nil || !kept {
		t.Fatalf("the step %q ends with %v, and the server runs on: %t", next, err, kept)
	}
	hurry, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := replica.restartServer(hurry); err == nil || replica.server.postmaster.Current() != server {
		t.Fatalf("an ordered restart ends with %v", err)
	}
	primary.update(func() { primary.phase = serving })
	c.untilAnswer(2, "SELECT current_setting('synchronous_standby_names') LIKE '%node4%'", "t")
}

func TestCanSpare(t *testing.T) {
	type absent = map[protocol.NodeID]string
	primary, two, three := sender{"", 1, 9, 9, 9}, sender{"two", 2, 9, 9, 9}, sender{"three", 3, 9, 9, 9}
	for name, c := range map[string]struct {
		all    senders
		absent absent
		copies int
		want   bool
	}{
		"the target still has its last sender": {senders{primary, two, three}, absent{2: ""}, 2, false},
		"it has asked for the next":            {senders{primary, three}, absent{2: "two"}, 2, false},
		"it is back":                           {senders{primary, two}, absent{2: "two"}, 2, true},
		"commits can do without a node":        {senders{primary, two}, absent{3: ""}, 2, true},
		"they need it":                         {senders{primary, two, three}, absent{3: ""}, 3, false},
		"they need a node that is dead":        {senders{primary, two}, absent{2: "two"}, 3, true},
	} {
		q := protocol.WriteQuorum{Nodes: []protocol.NodeID{1, 2, 3}, Copies: c.copies}
		if got := c.all.canSpare(c.absent, q, 2); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
