package plan

import (
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxVoters bounds the voters. More of them make commits slower, not safer.
const MaxVoters = 15

// Order is an operator's order to change one member.
type Order struct {
	// Change is the wanted result. Its Identity and Address are those that the node has reported.
	Change     fsm.MemberChange
	Removes    bool
	Replaces   bool // the node takes the place of a member with the same ID
	Used       bool // its state directory belongs to a cluster
	Witness    bool // it has no data
	NoPrimary  bool // no other node is primary, so none is known to have every acknowledged write
	AcceptRisk bool // afterwards, the loss of one more voter may stop all writes
}

// Accept returns the change that carries out an order, with the revision of the one that it follows. due is false if
// that is stored already: a second order would begin a replacement again.
func (m Members) Accept(o Order) (c fsm.MemberChange, due bool, err error) {
	c, id := o.Change, o.Change.NodeID
	last, changed := m.Last(id)
	listed, repeated := slices.Contains(m.Listed, id), changed && last.Identity == c.Identity && last.Lost == 0
	switch c.Revision = last.Revision; {
	case o.Removes:
		if !changed && !listed && !slices.Contains(m.Registered, id) {
			err = fmt.Errorf("there is no node %s: `aiondb-ha nodes` lists them", id)
		}
	case c.Identity == "": // that would read as a removal
		err = fmt.Errorf("node %s is starting: try again", id)
	case o.Replaces && o.Used:
		err = fmt.Errorf("node %s has its state directory, and needs no replacement", id)
	case o.Replaces && !listed && last.Identity == "" && last.Lost == 0:
		err = fmt.Errorf("node %s is not a member of the cluster: use `aiondb-ha node add` for a new node", id)
	case o.Replaces && !repeated && !o.AcceptRisk && o.NoPrimary:
		err = fmt.Errorf("there is no primary to replace node %s, and the order would void its old state directory, "+
			"which may be needed to get one: see `aiondb-ha status`, and repeat the command when there is a primary. "+
			"To order it now, add --yes", id)
	case o.Replaces:
		c.Replica = m.voteless(id)
	case repeated && last.Replica && !c.Replica: // it may vote from now on
		c.Removed, repeated = last.Removed, false
	case repeated:
	case listed || changed && last.Lost == 0:
		err = fmt.Errorf("the cluster has or had another node %s, and node IDs are never used again: "+
			"start the new node with an empty directory and with node ID %d", id, m.freeID())
	case o.Used:
		err = fmt.Errorf("node %s belongs to a cluster: start it with an empty directory", id)
	}
	return c, err == nil && !repeated, err
}

// freeID returns a node ID that no node has had.
func (m Members) freeID() protocol.NodeID {
	highest := slices.Max(slices.Concat(m.Voters, m.Registered, []protocol.NodeID{m.LastFounder}))
	for _, c := range m.Changes {
		highest = max(highest, c.NodeID)
	}
	return highest + 1
}

// After returns the voters after all changes, of which c is new. Apart from the node of c, they either have their
// votes (seated) or wait for them (newcomers).
func (m Members) After(c fsm.MemberChange) (voters, seated, newcomers []protocol.NodeID) {
	arriving, leaving := m.moving()
	voters = append(without(m.Voters, leaving...), arriving...)
	for _, c := range append(only(m.Changes, func(c fsm.MemberChange) bool { return !m.overruled(c.NodeID) }), c) {
		if voters = without(voters, c.NodeID); c.Identity != "" && !c.Replica {
			voters = append(voters, c.NodeID)
		}
	}
	others, newcomers := without(voters, c.NodeID), without(arriving, c.NodeID)
	for _, c := range m.Unfinished() {
		if slices.Contains(others, c.NodeID) {
			newcomers = append(newcomers, c.NodeID)
		}
	}
	return voters, without(others, newcomers...), newcomers
}

// CheckQuorum returns an error if the voters after c have no quorum, or would have none without one more of them.
// silent are the other nodes of After that do not answer.
//
// A node that waits for its vote counts if it runs, but not for a removal, which may be carried out first.
func (m Members) CheckQuorum(o Order, c fsm.MemberChange, silent []protocol.NodeID) error {
	voters, _, newcomers := m.After(c)
	removal, witnesses := c.Identity == "", without(m.Rules.Witnesses, c.NodeID)
	if removal {
		silent = slices.Concat(silent, newcomers)
	}
	before, _, _ := m.After(fsm.MemberChange{})
	if c.NodeID != protocol.NoNode && !slices.Contains(slices.Concat(m.Voters, before, voters), c.NodeID) {
		o.AcceptRisk = true // no vote changes, so the order adds no risk
	}
	if o.Witness {
		witnesses = append(witnesses, c.NodeID)
	}
	answer, withData := len(without(voters, silent...)), len(without(voters, witnesses...))
	// A voter is down, and a node with data comes to take its place: the cluster could lose no other one before either.
	repairs := !removal && c.NodeID != protocol.NoNode && !o.Witness && len(without(silent, newcomers...)) > 0
	switch needed := majority(voters); {
	case len(voters) > MaxVoters:
		return fmt.Errorf("the cluster would have %d voters, and at most %d are possible: add a node without a vote",
			len(voters), MaxVoters)
	case removal && len(newcomers) > 0 && (answer < needed || answer == needed && !o.AcceptRisk):
		otherwise := ""
		if m.Move.Pending() && slices.Contains(before, c.NodeID) { // the newcomers may wait for that very node
			otherwise = ". If it is lost, move back first with `aiondb-ha move`"
		}
		return fmt.Errorf("node %s is needed until these nodes have their votes: %s. `aiondb-ha status` shows what they "+
			"wait for. Repeat the command then%s", c.NodeID, protocol.ListNodes(newcomers), otherwise)
	case len(voters) == 0:
		return fmt.Errorf("the cluster would lose its quorum: node %s is its last voter", c.NodeID)
	case answer < needed:
		return fmt.Errorf("the cluster would lose its quorum: %d of its %d voters (nodes %s) would answer, and %d are needed",
			answer, len(voters), protocol.ListNodes(voters), needed)
	case withData < needed:
		return fmt.Errorf("no write could reach a quorum: %d of the %d voters (nodes %s) would have data, and %d are needed",
			withData, len(voters), protocol.ListNodes(voters), needed)
	case answer == needed && !o.AcceptRisk && !repairs:
		return fmt.Errorf("afterwards, the loss of one more node would stop all writes: %d of the %d voters (nodes %s) "+
			"would answer, and %d are needed. To accept that, repeat the command with --yes",
			answer, len(voters), protocol.ListNodes(voters), needed)
	}
	return nil
}
