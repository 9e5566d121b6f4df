package custody

import (
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Excluded returns an error if a node has data that no permit can make the cluster's. Before the cluster
// has data, any database can become its own; see First.
func (f Facts) Excluded(id protocol.NodeID, c Copy) error {
	chosen := f.Recovered > f.LastEpoch() && f.RecoveredFrom.LSN == 0 // the only voter, by the operator, with its data
	if !f.settled() || chosen {
		return nil
	}
	return f.Foreign(id, c)
}

// Covered reports whether an operator has accepted the loss of all that a candidate lacks. A candidate that is
// ahead of the permitted node loses less, and wins the ballot against it.
func (f Facts) Covered(candidate Copy) bool {
	return f.Permit != nil && candidate.Position.Compare(f.Permit.Position) >= 0
}

// Candidate returns an error if a node must not be promoted.
func (f Facts) Candidate(id protocol.NodeID, c Copy) error {
	if err := f.Kept(id, c); err != nil || f.Covered(c) {
		return err
	}
	if err := f.Lacks(id, c); err != nil {
		return err
	}
	if c.Empty() && f.Database != nil && f.Database.ID != "" {
		return fmt.Errorf("node %s cannot become primary: it has no data, and the cluster has the database %q: %s",
			id, f.Database.ID, f.wayOut(id, c))
	}
	if least := f.least(c); c.Position.Compare(least) < 0 {
		return fmt.Errorf("node %s cannot become primary: its database is at %v, and the cluster's has reached %v: %s",
			id, position.Text(c.Position), position.Text(least), f.wayOut(id, c))
	}
	return nil
}

// least returns the position that every primary needs. No quorum has confirmed adopted or recovered data, so the
// ballot does not protect it.
func (f Facts) least(c Copy) (least protocol.Position) {
	if len(f.History) > 0 {
		least = f.kept(startOf(f.History[0]))
	}
	if f.Recovered > f.LastEpoch() {
		least = Later(least, f.RecoveredFrom)
	} else {
		least = Later(least, f.kept(f.RecoveredFrom))
	}
	// Without either of the two, the engine may report no positions at all.
	if start, found := f.start(f.Established); found && (f.Database != nil || c.Identifies) {
		least = Later(least, f.kept(protocol.Position{Timeline: f.Established, LSN: start.LSN}))
	}
	return least
}

// Voter returns the position with which a voter counts in the ballot of a candidate, or an error if it does
// not count.
func (f Facts) Voter(id protocol.NodeID, c, candidate Copy) (protocol.Position, error) {
	excluded := f.Excluded(id, c)
	switch {
	case !f.Covered(candidate):
		return c.Position, cmp.Or(excluded, f.Lacks(id, c))
	case excluded != nil:
		return protocol.Position{}, nil
	}
	return c.Position, nil
}

// Founds reports whether the promotion of a candidate would create or adopt the cluster's database.
func (f Facts) Founds(c Copy) bool {
	if c.Empty() {
		return len(f.History) == 0 || c.Identifies
	}
	_, ours := f.start(c.Position.Timeline)
	return !ours && !f.settled()
}

// First returns an error unless a candidate may create or adopt the cluster's database. A majority does not
// suffice, because one node may have the only copy. nodes are the voters that are no witnesses, and copies
// has those that answer, the candidate among them. ahead is a node that should be the candidate instead.
func (f Facts) First(id protocol.NodeID, nodes []protocol.NodeID, copies map[protocol.NodeID]Copy) (
	ahead protocol.NodeID, err error) {
	best, named := id, id
	var silent []protocol.NodeID
	for _, other := range nodes {
		c, answers := copies[other]
		switch name := copies[named].Database; {
		case !answers:
			silent = append(silent, other)
		case f.Excluded(other, c) != nil:
			continue
		case name == "":
			named = other
		case c.Database != "" && c.Database != name:
			return protocol.NoNode, fmt.Errorf("node %s cannot become primary: the nodes have different databases: "+
				"node %s has %q, and node %s has %q. Give up the wrong one with `aiondb-ha node discard %s` or "+
				"`aiondb-ha node discard %s`", id, named, name, other, c.Database, named, other)
		}
		if c.Position.Compare(copies[best].Position) > 0 {
			best = other
		}
	}
	switch {
	case best != id && f.Covered(copies[id]): // a pause or the write set may hold that node back
		return best, fmt.Errorf("node %s cannot become primary: node %s has more data, up to %v. If it does not take over, "+
			"move the permit with `aiondb-ha failover --to %s`", id, best, position.Text(copies[best].Position), best)
	case best != id:
		return best, fmt.Errorf("node %s cannot become primary: node %s has more data, up to %v", id, best,
			position.Text(copies[best].Position))
	case len(silent) > 0 && !f.Covered(copies[id]):
		return protocol.NoNode, fmt.Errorf("node %s cannot become primary: the cluster has no database yet, and these "+
			"nodes have not said whether they hold one: %s. Wait for them, %s", id, protocol.ListNodes(silent),
			f.wayOut(id, copies[id]))
	}
	return protocol.NoNode, nil
}

// Promoting returns the identity to commit before the fork of a candidate, nil if it stays as it is.
func (f Facts) Promoting(epoch protocol.Epoch, c Copy) *Database {
	switch {
	case !f.settled() && !c.Empty():
		return c.Identity()
	case f.Database != nil && f.Covered(c) && (c.Empty() || f.foreign(c) != ""):
		return &Database{ID: c.Database, Unnamed: c.Identity().Unnamed, Since: epoch}
	}
	return nil
}

// Serving returns the identity that the primary of epoch has to commit, nil if it stays as it is.
func (f Facts) Serving(epoch protocol.Epoch, c Copy) *Database {
	switch {
	case c.Position.Timeline != epoch:
		return nil
	case f.Database == nil:
		return c.Identity()
	case f.Database.ID == "" && c.Database != "":
		return &Database{ID: c.Database, Since: f.Database.Since}
	}
	return nil
}

// Permissible returns an error if no permit may be given for a node. term is that of the last committed entry.
//
// A primary is Raft's leader in the term of its epoch. After a later term it cannot return without a promotion,
// which uses the permit up. So no permit covers writes that are made after it.
func (f Facts) Permissible(term uint64, id protocol.NodeID, c Copy) error {
	if last := f.LastEpoch(); last != 0 && uint64(last) >= term {
		return fmt.Errorf("node %s is primary, so nothing has to be lost: to move the primary, run "+
			"`aiondb-ha switchover --to %s`", f.History[len(f.History)-1].NodeID, id)
	}
	return f.Kept(id, c)
}
