// Package metadata reads what the cluster has committed about itself: members, rules and identities. It writes nothing.
package metadata

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Cluster reads the replicated state and Raft's configuration, as far as this node has them.
type Cluster struct {
	Local     protocol.NodeID
	FSM       *fsm.FSM
	Raft      *consensus.Consensus
	Directory *directory.Directory
}

// State returns the replicated state. Later commands do not change the result.
func (c *Cluster) State() (now *fsm.State) {
	c.FSM.Read(func(s *fsm.State) { now = s })
	return now
}

// Closed returns the error for a request to a node that has ended: failover.ErrClosed, with its failure if any.
func (c *Cluster) Closed() error {
	if err := c.Raft.Err(); err != nil {
		return fmt.Errorf("%w: %w", failover.ErrClosed, err)
	}
	return failover.ErrClosed
}

// Rules returns the rules for failover. They include the nodes that a move keeps from being primary.
func (c *Cluster) Rules() machine.Rules {
	s := c.State()
	rules, move := consensus.Rules(s), s.Move()
	rules.Leaving = append(rules.Leaving, strandedByUpgrade(s, rules)...)
	slices.Sort(rules.Leaving)
	if move.Since == 0 || c.Raft.Raft() == nil {
		return rules
	}
	p := plan.Members{Move: move, Changes: s.MemberChanges(),
		View: plan.View{Voters: c.Raft.Voters(), Listed: c.Listed(), Rules: rules}}
	for _, id := range p.Retiring() {
		if !slices.Contains(rules.Maintenance, id) { // an operator's maintenance holds in a failover too
			rules.Maintenance, rules.Leaving = append(rules.Maintenance, id), append(rules.Leaving, id)
		}
	}
	slices.Sort(rules.Maintenance)
	slices.Sort(rules.Leaving)
	return rules
}

// strandedByUpgrade returns the primary whose epoch an upgrade ends, if it is in maintenance and no other node may
// follow it. It may serve again, and then hands over as it would have without the upgrade.
func strandedByUpgrade(s *fsm.State, rules machine.Rules) []protocol.NodeID {
	if len(rules.Maintenance) == 0 {
		return nil
	}
	o := sharedUpgrade(s)
	successor := !rules.Paused && slices.ContainsFunc(o.Nodes, func(n upgrade.Node) bool {
		return !slices.Contains(rules.Maintenance, n.ID)
	})
	if successor || o.OnlyRehearse || o.Epoch != LastFork(s).Epoch || !slices.Contains(rules.Maintenance, o.Source) {
		return nil
	}
	return []protocol.NodeID{o.Source}
}

// Listed returns the nodes of Raft's configuration, with or without a vote, ascending.
func (c *Cluster) Listed() []protocol.NodeID { return slices.Sorted(maps.Keys(c.Raft.Addresses())) }

// View observes the cluster for a planner.
func (c *Cluster) View(driver *failover.Driver) plan.View {
	s := driver.Status()
	return plan.View{Now: time.Now(), Local: c.Local, Primary: s.Role == protocol.RolePrimary, Epoch: s.Epoch,
		Position: s.Position, Rules: c.Rules(), Voters: c.Raft.Voters(), Listed: c.Listed(),
		Confirmed: driver.ConfirmedQuorum()}
}

// Pledged reports whether this node lacks the state of the recovery that it is pledged to.
func (c *Cluster) Pledged() bool {
	index := c.Directory.Pledge().Index
	return index != 0 && c.FSM.Applied() < index
}

// Mark returns the origin of a rule that this node sets now.
func (c *Cluster) Mark(reason string) fsm.Mark {
	return fsm.Mark{At: time.Now().UTC(), Node: c.Local, Reason: reason}
}
