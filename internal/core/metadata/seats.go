package metadata

import (
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// LostMembers returns the changes of the nodes that a recovery has given up, and that may return.
func LostMembers(s *fsm.State) (lost []fsm.MemberChange) {
	for _, c := range s.MemberChanges() {
		if c.Lost != 0 {
			lost = append(lost, c)
		}
	}
	return lost
}

// Seats returns the changes of members after which no earlier directory has a vote.
func Seats(s *fsm.State) map[protocol.NodeID]directory.Seat {
	all := map[protocol.NodeID]directory.Seat{}
	for _, c := range s.MemberChanges() {
		if !c.Removed {
			continue
		}
		is := directory.Seat{Identity: c.Identity, Revision: c.Revision}
		if c.Lost != 0 {
			last, _ := Read[custody.Recovery](s, RecoveryKey)
			is.Lost = custody.Pledge{Epoch: c.Lost, Index: last.Index}
		}
		all[c.NodeID] = is
	}
	return all
}
