package upgrade

import "github.com/aiondb/aiondb-ha/protocol"

// AfterRecovery returns the order with which a recovered cluster begins, and whether that differs. old means that the
// remaining nodes go on with the data of the old version, although the order is past the point of no return.
func (o Order) AfterRecovery(old bool) (Order, bool) {
	if o.Phase == Rehearsing || o.Phase == Converting || o.Replaces() && old {
		return o.back("the cluster has lost its majority, and was recovered"), true
	}
	return o, false
}

// MayLack reports whether a node whose WAL ends at a position may still have the old version. pg_upgrade lets the old
// WAL of the source grow beyond End.
func (o Order) MayLack(id protocol.NodeID, end protocol.Position) bool {
	return o.node(id).Stage != Finished && (end.Compare(o.End) <= 0 || id == o.Source && end.Timeline == o.Epoch)
}
