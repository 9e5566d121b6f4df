package core

import (
	"maps"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// locateMembers passes the addresses in Raft's configuration to Config.Locate whenever they change.
//
// Gossip does not pass on the address of a node that is down. Without this, a new node could not ask a voter for its
// vote that was down when the new node joined, and that voter would not know the new node either.
func (e *env) locateMembers() {
	var told map[protocol.NodeID]string
	for ok := e.cfg.Locate != nil; ok; ok = e.tick(pace.Poll) {
		members := e.raft.Addresses()
		for _, c := range lostMembers(e.state()) { // they must hear of the recovery
			members[c.NodeID] = c.Address
		}
		if !maps.Equal(members, told) {
			told = members
			e.cfg.Locate(members)
		}
	}
}
