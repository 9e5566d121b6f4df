package directory

import (
	"crypto/rand"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Identity distinguishes a state directory from all others that the same node has had. A
// directory that was lost took the node's promises and log with it, so another one is not
// that voter.
type Identity struct {
	ID string `json:"identity"` // random
	// Founders are the directories that begin the cluster together with this one, by node.
	// Nil: this directory did not begin a cluster.
	Founders map[protocol.NodeID]string `json:"founders,omitempty"`
	// Joined means that this directory takes part in a cluster.
	Joined bool `json:"joined"`
	// Timing is the timing that this node starts with. Nil: that of its settings.
	Timing *AdoptedTiming `json:"timing,omitempty"`
	// Since is the revision of the change that made this directory a member, 0 for founders.
	Since uint64 `json:"since,omitempty"`
	// Dismissed is the change that gave this directory up. It is stored, because the nodes that know of it may be
	// down at the next start. Nil: this node has heard of none.
	Dismissed *Seat `json:"dismissed,omitempty"`
	// Cluster is the identity of the cluster; see ClusterID.
	Cluster string `json:"cluster,omitempty"`
	// Recovery is the last one that the cluster of this directory has come from.
	Recovery custody.Recovery `json:"recovery,omitzero"`
	// Pledged is the recovery that this directory has left its cluster for, until Recovery is that one.
	Pledged custody.Pledge `json:"pledged,omitzero"`
}

// Recovered records that the directory has the state of a recovery.
func (i *Identity) Recovered(r custody.Recovery) {
	if i.Recovery = r; r.Epoch >= i.Pledged.Epoch {
		i.Pledged = custody.Pledge{}
	}
}

// NewIdentity returns the identity of a new state directory.
func NewIdentity() Identity { return Identity{ID: rand.Text()} }

// Used reports whether the directory belongs to a cluster, or is about to begin one.
func (i Identity) Used() bool { return i.Joined || i.Founders != nil }

// ClusterID returns the identity of the directory's cluster, "" if it has none yet.
func (i Identity) ClusterID() string {
	if i.Cluster != "" {
		return i.Cluster
	}
	return custody.ClusterID(i.Founders)
}

// Side returns which side of a recovery the directory is on.
func (i Identity) Side() custody.Side { return custody.Side{Recovery: i.Recovery, Since: i.Since} }

// Fellow reports whether another directory shares the history of this one.
func (i Identity) Fellow(other Identity) bool {
	return other.Joined && other.Dismissed == nil && i.ClusterID() == other.ClusterID() &&
		!i.Side().Supersedes(other.Side()) && !other.Side().Supersedes(i.Side())
}

// Unseated reports whether a seat of this directory's node removes the node, or goes to another directory.
func (i Identity) Unseated(s Seat) bool { return s.Identity != i.ID && s.Revision > i.Since }

// ReplacedBy reports whether a seat of this directory's node has gone to another directory.
func (i Identity) ReplacedBy(s Seat) bool { return s.Identity != "" && i.Unseated(s) }

// Seat is which state directory is a node, by the latest change of that node.
type Seat struct {
	Identity string `json:"identity"` // "": the node was removed
	Revision uint64 `json:"revision"` // of the change
	// Lost is what a directory of the node pledges itself to, to return after a recovery. Zero: none may return.
	Lost custody.Pledge `json:"lost,omitzero"`
}

// AdoptedTiming is the timing of the cluster that a node has adopted.
type AdoptedTiming struct {
	fsm.Timing
	Revision uint64 `json:"revision"`        // see fsm.State.Timing
	Reset    bool   `json:"reset,omitempty"` // it is not committed, and replaces that revision
}
