package core

import (
	"maps"

	"github.com/aiondb/aiondb-ha/internal/core/metadata"
)

// locateMembers passes the addresses in Raft's configuration to Config.Locate if they have changed.
//
// Gossip does not pass on the address of a node that is down. Without this, a new node could not ask a voter for its
// vote that was down when the new node joined, and that voter would not know the new node either.
func (r *Roster) locateMembers() {
	if r.cfg.Locate == nil {
		return
	}
	members := r.raft.Addresses()
	for _, c := range metadata.LostMembers(r.cluster.State()) { // they must hear of the recovery
		members[c.NodeID] = c.Address
	}
	if !maps.Equal(members, r.located) {
		r.located = members
		r.cfg.Locate(members)
	}
}
