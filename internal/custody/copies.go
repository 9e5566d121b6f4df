package custody

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// outdated reports whether a copy has the version of the database that an upgrade has replaced.
func (f Facts) outdated(c Copy) bool {
	return c.Database == f.Former && f.Another(c) && c.Refusal == ""
}

// Foreign returns an error if following the last primary would destroy data that only an operator may give up.
func (f Facts) Foreign(id protocol.NodeID, c Copy) error {
	why := f.foreign(c)
	if why == "" {
		return nil
	} else if f.outdated(c) {
		return fmt.Errorf("node %s lacks the new version of the database, and gets it by itself: see "+
			"`aiondb-ha postgres upgrade`", id)
	}
	return fmt.Errorf("node %s keeps data that is not the cluster's, and follows no primary: %s. Give the node the "+
		"right disk, or give that data up with `aiondb-ha node discard %s`", id, why, id)
}

func (f Facts) foreign(c Copy) string {
	var committed Database
	if f.Database != nil {
		committed = *f.Database
	}
	_, ours := f.start(c.Position.Timeline)
	tip := protocol.Position{Timeline: f.LastEpoch(), LSN: protocol.MaxLSN}
	switch {
	case f.Another(c):
		return fmt.Sprintf("it has another database, %q, and the cluster has %q", c.Database, committed.ID)
	case c.Database != "" && committed.Unnamed:
		return fmt.Sprintf("it has another database, %q, and the cluster's is older than identities", c.Database)
	case c.Identity().Unnamed && committed.ID != "" && !c.Upgraded:
		return fmt.Sprintf("it has another database, which is older than identities, and the cluster has %q", committed.ID)
	case c.Refusal != "":
		return c.Refusal
	case c.Unread != 0 && c.Unread < f.recovered():
		return "it may have writes that a recovery has left out, and does not say yet where its log ends"
	case c.Empty(), len(f.History) == 0, f.common(c.Position, tip) == c.Position:
		return ""
	case c.Fetched && c.Position.Timeline < f.History[0].Parent: // an adopted log has timelines of its own
		return ""
	case !ours && c.Position.Timeline < f.recovered():
		return fmt.Sprintf("its log ends at %v, which this cluster has neither written nor adopted: a primary may have "+
			"written it that a recovery has given up", position.Text(c.Position))
	case !ours:
		return fmt.Sprintf("its log ends at %v, which this cluster has neither written nor adopted",
			position.Text(c.Position))
	case c.Position.Timeline < committed.Since:
		return fmt.Sprintf("its log ends at %v, and the cluster has begun another database in epoch %d",
			position.Text(c.Position), committed.Since)
	case f.leftOut(c.Position.Timeline):
		return fmt.Sprintf("its log ends at %v, and a recovery has kept only the writes up to %v",
			position.Text(c.Position), position.Text(f.common(c.Position, tip)))
	}
	return ""
}

// Rewindable reports whether a foreign copy is of the cluster's database and from before a recovery. An engine can
// then rewind it like that of any former primary.
func (f Facts) Rewindable(c Copy) bool {
	return f.foreign(c) != "" && c.Refusal == "" && f.Database != nil && c.Database != "" && c.Database == f.Database.ID &&
		c.Position.Timeline < f.recovered() && c.Position.Timeline >= f.Database.Since
}

// Rewinds reports whether a foreign copy may follow the primary, because the engine has kept what that destroys. It
// stays foreign, and so counts nowhere, until it is rewound.
func (f Facts) Rewinds(c Copy) bool { return f.Rewindable(c) && c.Spared == f.recovered() }

// Another reports whether a copy names another database than the cluster does.
func (f Facts) Another(c Copy) bool {
	return c.Database != "" && f.Database != nil && f.Database.ID != "" && c.Database != f.Database.ID
}

// Owns reports whether a copy is the cluster's, so that its position counts as confirmed.
// A node that replays its log knows the first fork before the identity.
func (f Facts) Owns(c Copy) bool {
	return len(f.History) > 0 && f.foreign(c) == "" && (c.Database == "" || f.Database != nil && f.Database.ID != "")
}

// Lacks returns an error if a node has less than it has confirmed, without an order to rewind.
//
// Positions are sampled, so such a node may have confirmed more than anybody remembers. Before it follows a
// primary, the caller must raise its entry in Confirmed to the position of that primary.
func (f Facts) Lacks(id protocol.NodeID, c Copy) error {
	confirmed := f.Confirmed[id]
	owed := f.kept(confirmed)
	if c.Rewind > confirmed.Timeline || c.Position.Compare(owed) >= 0 {
		return nil
	}
	source := "a primary. If there is none, " + f.wayOut(id, c)
	if f.Primary != protocol.NoNode {
		source = "the primary, node " + f.Primary.String()
	}
	return fmt.Errorf("node %s lacks writes that it has confirmed: its database is at %v, and counts again at %v. "+
		"It catches up from %s", id, position.Text(c.Position), position.Text(owed), source)
}

// wayOut advises a permit for the node that loses least.
func (f Facts) wayOut(id protocol.NodeID, c Copy) string {
	const advice = "start the other nodes, or accept the loss with `aiondb-ha failover --to %s`. %s%s"
	best, has := f.mostData(f.Others)
	rescue := f.rescue(Later(has, c.Position))
	switch {
	case has.Compare(c.Position) > 0:
		return fmt.Sprintf(advice, best, fmt.Sprintf("Of the nodes that answer, that one has the most data, up to %v",
			position.Text(has)), rescue)
	case c.Empty() && f.settled():
		return fmt.Sprintf(advice, id, "This node is empty, so a failover to it loses all data", rescue)
	}
	return fmt.Sprintf(advice, id, "If another node has more data, name that one", rescue)
}

// rescue returns sentences to append to an advice that gives up the writes after a position, if a Stateless node has
// some of them.
func (f Facts) rescue(kept protocol.Position) string {
	id, has := f.mostData(f.Stateless)
	if has.Compare(kept) <= 0 {
		return ""
	}
	return fmt.Sprintf(". But node %s, which has lost its state directory, has more, up to %v. To keep those writes, "+
		"put that directory back, or stop all nodes and let a new cluster adopt the data of node %[1]s", id,
		position.Text(has))
}

// mostData returns the node with the most data that the cluster can use, NoNode if there is none.
func (f Facts) mostData(all map[protocol.NodeID]Copy) (best protocol.NodeID, has protocol.Position) {
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if f.Excluded(id, all[id]) == nil && all[id].Position.Compare(has) > 0 {
			best, has = id, all[id].Position
		}
	}
	return best, has
}

// Dispensable reports whether an operator may discard a copy: it is foreign, or one of several databases of
// which the cluster has none yet.
func (f Facts) Dispensable(id protocol.NodeID, c Copy, all map[protocol.NodeID]Copy) bool {
	for _, other := range all {
		if !f.settled() && c.Database != "" && other.Database != "" && other.Database != c.Database {
			return true
		}
	}
	return f.Excluded(id, c) != nil && !f.Rewinds(c)
}

// LastCopy returns an error if a dispensable copy may have confirmed writes that no other one in all has, and no
// permit accepts their loss. That is the cluster's own database, which its engine refuses since it was changed by hand.
func (f Facts) LastCopy(id protocol.NodeID, c Copy, all map[protocol.NodeID]Copy) error {
	if why := f.lastCopy(id, c, all, ", and then this command again"); why != "" {
		return errors.New("nothing is discarded: " + why)
	}
	return nil
}

// Kept is Excluded for an operator. It advises no discard that LastCopy would refuse, and none while there is nothing
// to copy instead: after an upgrade or a restore by hand, the excluded data is the only good copy.
func (f Facts) Kept(id protocol.NodeID, c Copy) error {
	if f.Rewinds(c) {
		return fmt.Errorf("node %s keeps data that is not the cluster's in a copy, and is being rewound", id)
	}
	err := f.Excluded(id, c)
	if err == nil || f.outdated(c) {
		return err
	}
	why := f.lastCopy(id, c, f.Others, "")
	if why == "" && f.Permit == nil && !f.hasSource() {
		why = fmt.Sprintf("no other node that answers has the cluster's data. Start one that has it. Or, to go on with "+
			"the data of node %s, as after an upgrade or a restore by hand, stop all nodes and let a new cluster adopt it", id)
	}
	if why == "" {
		return err
	}
	return fmt.Errorf("node %s keeps data that is not the cluster's, and follows no primary: %s; %s", id,
		f.foreign(c), why)
}

// hasSource reports whether another node has data that the cluster can use.
func (f Facts) hasSource() bool {
	for id, other := range f.Others {
		if f.Excluded(id, other) == nil && (!other.Empty() || other.Database != "") {
			return true
		}
	}
	return false
}

// lastCopy returns the reason for LastCopy and the ways out, or "". then follows the advice of a permit.
func (f Facts) lastCopy(id protocol.NodeID, c Copy, all map[protocol.NodeID]Copy, then string) string {
	if c.Refusal == "" || f.Another(c) || f.Permit != nil {
		return ""
	}
	best, has := f.mostData(all)
	owed := f.kept(f.Confirmed[id])
	if has.Compare(owed) >= 0 {
		return ""
	}
	otherwise := "No node that answers has data that the cluster can use"
	if best != protocol.NoNode {
		otherwise = fmt.Sprintf("To lose the writes after %v instead, run `aiondb-ha failover --to %s`%s",
			position.Text(has), best, then)
	}
	return fmt.Sprintf("node %s has confirmed writes up to %v, and may have their last copy. "+
		"Start the other nodes, or stop all and let a new cluster adopt the data of node %s. %s", id,
		position.Text(owed), id, otherwise)
}
