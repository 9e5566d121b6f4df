package embedded

import (
	"errors"
	"slices"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Rules can be set at any node, apply to all nodes, and are visible everywhere.
//
//test:long
func TestPauseMaintenanceAndPermit(t *testing.T) {
	t.Parallel()
	c := Start(t)
	primary := c.Primary(protocol.NoNode)
	other := primary%3 + 1
	if err := c.Nodes[other].Pause(c.Context(), "new switch"); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes {
		Await(t, "every node knows about the pause", func() bool {
			s := n.Status()
			return s.Rules.Pause != nil && s.Rules.Pause.Reason == "new switch" &&
				strings.Contains(strings.Join(s.Warnings, " "), "paused")
		})
	}
	c.Stop(primary)
	Await(t, "a node reports that the pause prevents a failover", func() bool {
		for _, n := range c.Nodes {
			if s := n.Status(); strings.Contains(s.Blocked, "paused") {
				return true
			}
		}
		return false
	})
	for id, n := range c.Nodes {
		if s := n.Status(); s.Role == protocol.RolePrimary {
			t.Errorf("node %d has taken over while failover is paused", id)
		}
	}
	var refused *fsm.RefusedError
	if err := c.Nodes[other].PermitFailover(c.Context(), 9, ""); !errors.As(err, &refused) {
		t.Errorf("a permit for an unknown node: %v", err)
	}
	if err := c.Nodes[other].BeginMaintenance(c.Context(), other, ""); err != nil {
		t.Fatal(err)
	}
	if err := c.Nodes[other].PermitFailover(c.Context(), other, ""); !errors.As(err, &refused) {
		t.Errorf("a permit for a node in maintenance: %v", err)
	}
	if err := c.Nodes[other].EndMaintenance(c.Context(), other); err != nil {
		t.Fatal(err)
	}
	if err := c.Nodes[other].PermitFailover(c.Context(), other, "it burnt down"); err != nil {
		t.Fatal(err)
	}
	if got := c.Primary(primary); got != other {
		t.Errorf("node %d is primary, node %d was permitted", got, other)
	}
	if err := c.Nodes[other].Resume(c.Context()); err != nil {
		t.Fatal(err)
	}
	Await(t, "the pause is over", func() bool { return c.Nodes[other].Status().Rules.Pause == nil })
}

// A witness votes, is shown as a witness, and never becomes primary.
//
//test:long
func TestWitnessNode(t *testing.T) {
	t.Parallel()
	c := startWithWitness(t, 3)
	primary := c.Primary(protocol.NoNode)
	for _, n := range c.Nodes {
		Await(t, "every node knows the witness", func() bool {
			all := n.Nodes()
			return len(all) == 3 && all[2].Witness && !all[0].Witness && !all[1].Witness
		})
	}
	if primary == 3 {
		t.Fatal("the witness is primary")
	}
	s := c.Nodes[3].Status()
	if s.Role != protocol.RoleStandalone || !strings.Contains(s.Aside, "witness") {
		t.Errorf("the witness has the position %+v", s)
	}
	if probe := c.Nodes[3].Probe(api.ProbeReplica); probe.OK {
		t.Errorf("the witness offers itself as a replica: %s", probe.Reason)
	}
	c.Stop(primary)
	if second := c.Primary(primary); second != 3-primary {
		t.Errorf("node %d is primary", second)
	}
}

func TestWitnessAndDatabaseExclude(t *testing.T) {
	t.Parallel()
	for witness, db := range map[bool]ha.Database{true: &Database{}, false: nil} {
		c := &Cluster{t: t, dir: t.TempDir(), Addrs: []string{freeport.Addr(t)}}
		cfg := c.Config(1)
		cfg.Witness = witness
		if n, err := ha.Open(t.Context(), cfg, db); err == nil {
			n.Close()
			t.Errorf("witness %v: opened", witness)
		}
	}
}

// After a restart of all nodes, they still know how far the primary had written. A node
// that lacks too much does not become primary and reports the reason, until it is
// permitted.
//
//test:long
func TestMaxFailoverLagOutlastsARestart(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.maxLag = 100
	restart := func(ids ...protocol.NodeID) {
		for id := range c.Nodes {
			c.Stop(id)
		}
		for _, id := range ids {
			c.start(id)
		}
	}
	restart(1, 2, 3)
	primary := c.Primary(protocol.NoNode)
	written := protocol.Position{Timeline: c.Nodes[primary].Status().Epoch, LSN: 1000}
	db := c.dbs[primary]
	db.mu.Lock()
	db.position = written
	db.mu.Unlock()
	a, b := primary%3+1, (primary+1)%3+1
	for _, id := range []protocol.NodeID{a, b} {
		Await(t, "the others know the position of the primary",
			func() bool { return Core(c.Nodes[id]).Progress() == written })
	}
	c.Stop(primary) // the old primary stays down
	restart(a, b)
	Await(t, "a node reports that it lags too far", func() bool {
		for _, n := range c.Nodes {
			if s := n.Status(); strings.Contains(s.Blocked, "1000 LSNs behind") && strings.Contains(s.Blocked, "permit") {
				return true
			}
		}
		return false
	})
	for id, n := range c.Nodes {
		if n.Status().Role == protocol.RolePrimary {
			t.Errorf("node %d has taken over", id)
		}
	}
	if err := c.Nodes[a].PermitFailover(c.Context(), b, "the disk is gone"); err != nil {
		t.Fatal(err)
	}
	if got := c.Primary(primary); got != b {
		t.Errorf("node %d is primary, node %d was permitted", got, b)
	}
	Await(t, "the journal has it", func() bool {
		return slices.ContainsFunc(c.Nodes[b].Journal(0), func(r failover.Record) bool { return r.Event == "LagPermitted" })
	})
}

// Voters with data cannot be removed from the registered nodes.
//
//test:long
func TestVoterCannotBeRemoved(t *testing.T) {
	t.Parallel()
	c := Start(t)
	primary := c.Primary(protocol.NoNode)
	for _, n := range c.Nodes {
		_, err := n.Propose(c.Context(), command.RemoveNode{NodeID: primary})
		var refused *fsm.RefusedError
		if !errors.As(err, &refused) || !strings.Contains(err.Error(), "voter") {
			t.Errorf("node %d: %v", n.ID(), err)
		}
	}
}
