package plan

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Dials judges the attempts of this node to open a new connection to another. A firewall lets old connections live
// on, so answers do not show that a node can be reached after a handover or a restart.
type Dials struct {
	failed time.Time // when the first attempt of an unbroken series has failed; zero: the last one succeeded
	closed bool
}

// Observe takes the end of an attempt, and the last sign of life of the other node.
func (d *Dials) Observe(now time.Time, connected bool, alive time.Time) {
	switch {
	case connected:
		*d = Dials{}
	case d.failed.IsZero():
		d.failed = now
	default: // a node that is dead or frozen has shown no life between two failures
		d.closed = alive.After(d.failed)
	}
}

// Failing reports whether the last attempt has failed.
func (d *Dials) Failing() bool { return !d.failed.IsZero() }

// Closed reports whether the other node lives and accepts no new connection.
func (d *Dials) Closed() bool { return d.closed }

// ClosedLinks has, for each node that reports, the nodes that accept no new connection from it.
type ClosedLinks map[protocol.NodeID][]protocol.NodeID

// ShutOut returns the voters with which a node has no new connections in one direction or in both, if the other
// voters that it hears are too few to elect it and follow it. Otherwise it returns nil, so that one bad node does not
// disqualify its peers.
func (l ClosedLinks) ShutOut(id protocol.NodeID, voters, hears []protocol.NodeID) []protocol.NodeID {
	closed := only(without(voters, id), func(other protocol.NodeID) bool {
		return slices.Contains(l[id], other) || slices.Contains(l[other], id)
	})
	open := only(without(voters, closed...), func(other protocol.NodeID) bool {
		return other == id || slices.Contains(hears, other)
	})
	if len(closed) == 0 || len(open) >= majority(voters) {
		return nil
	}
	return closed
}
