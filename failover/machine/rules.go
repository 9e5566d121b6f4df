package machine

import (
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Rules are the operators' rules for failovers. They are replicated. The zero value
// contains no rule.
//
// Rules only restrict which node may become primary. They never weaken the lease, the
// floor or the ballot. Each of them can leave the cluster without a primary until an
// operator removes it.
type Rules struct {
	// Paused reserves the primacy for the node that had it last. Every other node hands
	// leadership to it, or waits. A cluster that never had a primary still gets one.
	Paused bool
	// Maintenance lists the nodes that must not become primary, ascending.
	Maintenance []protocol.NodeID
	// Leaving lists those of them that are in maintenance only because they are being removed, ascending. No operator
	// can end that, so such a node may become primary in a failover. It then hands over.
	Leaving []protocol.NodeID
	// Witnesses lists the voters without data, ascending. They never become primary.
	Witnesses []protocol.NodeID
	// WriteSet replaces the write quorum while too few voters with data answer.
	WriteSet WriteSet
	// Permit is the latest exception to Paused, to WriteSet and to max_failover_lag.
	Permit Permit
}

// WriteSet lets a cluster with witnesses write while fewer voters with data answer than a write
// quorum needs. The zero value means that the usual write quorum counts.
//
// A primary replaces it. See Copies in internal/plan for the order of the steps (I3).
type WriteSet struct {
	// Nodes must all have a write before it is acknowledged, ascending.
	Nodes []protocol.NodeID
	// Complete lists those of Nodes that have every acknowledged write, ascending. No other node
	// may become primary without a permit.
	Complete []protocol.NodeID
}

// Empty reports whether the usual write quorum counts.
func (w WriteSet) Empty() bool { return len(w.Nodes) == 0 }

// Lacks reports whether a node may lack acknowledged writes.
func (w WriteSet) Lacks(id protocol.NodeID) bool {
	return !w.Empty() && !slices.Contains(w.Complete, id)
}

// Equal reports whether two sets are the same.
func (w WriteSet) Equal(other WriteSet) bool {
	return slices.Equal(w.Nodes, other.Nodes) && slices.Equal(w.Complete, other.Complete)
}

// irreplaceable reports whether a node is complete while all complete nodes are in maintenance. Such a
// node may be primary until another one is complete.
func (r Rules) irreplaceable(id protocol.NodeID) bool {
	return slices.Contains(r.WriteSet.Complete, id) && !slices.ContainsFunc(r.WriteSet.Complete,
		func(other protocol.NodeID) bool { return !slices.Contains(r.Maintenance, other) })
}

// WriteQuorum returns what a write of a primary needs.
func (r Rules) WriteQuorum(primary protocol.NodeID, voters []protocol.NodeID) protocol.WriteQuorum {
	if r.WriteSet.Empty() {
		return protocol.NewWriteQuorum(voters, r.Witnesses)
	}
	// A permit can make a node primary that is not in the set. Its writes must still be on all
	// complete nodes, until it has replaced the set.
	all := sorted(append(slices.Clone(r.WriteSet.Nodes), primary))
	return protocol.WriteQuorum{Nodes: all, Copies: len(all)}
}

// Permit allows one node to become primary once, although failover is paused, or the node lags more
// than max_failover_lag or may lack acknowledged writes.
type Permit struct {
	Node protocol.NodeID
	// After is the epoch of the last promotion when the permit was given. The next
	// promotion uses the permit up, whichever node is promoted.
	After protocol.Epoch
	// Lossless limits the permit to an exception to Paused, as a switchover needs it.
	Lossless bool
}

// Permits reports whether id may succeed the primary of epoch last.
func (p Permit) Permits(id protocol.NodeID, last protocol.Epoch) bool {
	return p.Node == id && id != protocol.NoNode && p.After == last
}

func (r Rules) equal(other Rules) bool {
	return r.Paused == other.Paused && r.Permit == other.Permit && r.WriteSet.Equal(other.WriteSet) &&
		slices.Equal(r.Maintenance, other.Maintenance) && slices.Equal(r.Witnesses, other.Witnesses) &&
		slices.Equal(r.Leaving, other.Leaving)
}

// WithWitness returns the rules with id among the witnesses.
func (r Rules) WithWitness(id protocol.NodeID) Rules {
	r.Witnesses = sorted(append(slices.Clone(r.Witnesses), id))
	return r
}

// barred returns the nodes that do not become primary even if they alone have all writes, ascending.
func (r Rules) barred() []protocol.NodeID {
	return slices.DeleteFunc(r.NeverPrimary(), func(id protocol.NodeID) bool {
		return slices.Contains(r.Leaving, id) && !slices.Contains(r.Witnesses, id)
	})
}

// NeverPrimary returns the nodes in maintenance and the witnesses, ascending.
func (r Rules) NeverPrimary() []protocol.NodeID {
	return sorted(append(slices.Clone(r.Maintenance), r.Witnesses...))
}

func sorted(ids []protocol.NodeID) []protocol.NodeID {
	out := slices.Clone(ids)
	slices.Sort(out)
	return slices.Compact(out)
}
