package consensus

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// endless is a timeout that does not run out, and that Raft can double.
const endless = time.Duration(1 << 61)

// abstain keeps a silent node from leading if it is the only voter, and reports whether that applies.
//
// Such a node needs no message to win. Each of its elections would raise its floor, until it refuses the leader whose
// state it waits for.
func (h *host) abstain(r *raft.Raft, timeout time.Duration) bool {
	term := r.CurrentTerm() // read first, so that no term after the silence is ended
	if h.silent == nil || !h.silent() || !slices.Equal(votersOf(r), []protocol.NodeID{h.local}) {
		return false
	}
	h.retune(r, func(is *raft.ReloadableConfig) { is.HeartbeatTimeout, is.ElectionTimeout = endless, endless })
	_, leader := r.LeaderWithID()
	if last := r.LastContact(); r.State() != raft.Follower || last.IsZero() || leader != "" && time.Since(last) > timeout {
		h.followNobody(term)
	}
	return true
}
