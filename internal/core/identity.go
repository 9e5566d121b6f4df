package core

import (
	"crypto/rand"
	"fmt"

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
	Dismissed *seat `json:"dismissed,omitempty"`
	// Cluster is the identity of the cluster; see ClusterID.
	Cluster string `json:"cluster,omitempty"`
	// Recovery is the last one that the cluster of this directory has come from.
	Recovery custody.Recovery `json:"recovery,omitzero"`
	// Pledged is the recovery that this directory has left its cluster for, until Recovery is that one.
	Pledged custody.Pledge `json:"pledged,omitzero"`
}

// recovered records that the directory has the state of a recovery.
func (i *Identity) recovered(r custody.Recovery) {
	if i.Recovery = r; r.Epoch >= i.Pledged.Epoch {
		i.Pledged = custody.Pledge{}
	}
}

// NewIdentity returns the identity of a new state directory.
func NewIdentity() Identity { return Identity{ID: rand.Text()} }

// used reports whether the directory belongs to a cluster, or is about to begin one.
func (i Identity) used() bool { return i.Joined || i.Founders != nil }

// ClusterID returns the identity of the directory's cluster, "" if it has none yet.
func (i Identity) ClusterID() string {
	if i.Cluster != "" {
		return i.Cluster
	}
	return custody.ClusterID(i.Founders)
}

func (i Identity) side() custody.Side { return custody.Side{Recovery: i.Recovery, Since: i.Since} }

// fellow reports whether another directory shares the history of this one.
func (i Identity) fellow(other Identity) bool {
	return other.Joined && other.Dismissed == nil && i.ClusterID() == other.ClusterID() &&
		!i.side().Supersedes(other.side()) && !other.side().Supersedes(i.side())
}

// directory holds the identity of the state directory, and whether the node takes part in Raft and in ballots.
type directory struct {
	store      func(Identity) error
	identified func(Identity) // is told each identity before anybody can read it
	saving     chan struct{}  // semaphore: one write at a time
	identity   shared[Identity]
	waiting    shared[string]         // why the node takes no part; "": it does
	pledging   shared[custody.Pledge] // holds already, and is not stored yet
}

func (d *directory) own() Identity { return d.identity.load() }
func (d *directory) waits() string { return d.waiting.load() }

// is takes an identity that is durable.
func (d *directory) is(identity Identity) {
	d.identified(identity)
	d.identity.store(identity)
}

// save stores the identity, durably before anything relies on it.
func (d *directory) save(identity Identity) error {
	return d.amend(func(i *Identity) { *i = identity })
}

// amend is save for a change of the current identity.
func (d *directory) amend(change func(*Identity)) error {
	d.saving <- struct{}{}
	defer func() { <-d.saving }()
	identity := d.own()
	change(&identity)
	if err := d.store(identity); err != nil {
		return fmt.Errorf("store the identity of this node: %w", err)
	}
	d.is(identity)
	return nil
}
