package failover

import "github.com/aiondb/aiondb-ha/protocol"

// LogKeeper is implemented by a Database that removes old parts of its log. It can keep them for the members without
// a vote, which are in no write quorum. Such a member then needs no new copy after its link was cut.
type LogKeeper interface {
	// KeepLogFor is called once, before Fence, Promote and Demote. replicas returns the other members that have data and
	// no vote, each with the last LSN that it is known to have, or 0. It does not block, and is safe for concurrent use.
	//
	// A replica should keep the log too, because it may become primary. Each database sets its own limit.
	KeepLogFor(replicas func() map[protocol.NodeID]protocol.LSN)
}
