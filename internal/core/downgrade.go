package core

import (
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
)

// Downgraded warns of members that run a version without the revisions that a restore has begun. Such a
// version takes the reserved key for a plain one, so it cannot notice that itself.
func (n *Node) Downgraded() (warnings []string) {
	var begun bool
	n.FSM.Read(func(s *fsm.State) {
		index, _ := s.Applied()
		begun = s.Revision() != index
	})
	for _, id := range slices.Sorted(maps.Keys(n.Consensus.Addresses())) {
		if other := n.member.last(id); begun && other.Joined && !slices.Contains(other.Commands, command.RevisionOffsetKey) {
			warnings = append(warnings, fmt.Sprintf("node %s runs a version that is too old for the cluster's state, and "+
				"reports wrong revisions: upgrade it, empty its directory, and run `aiondb-ha node replace %s`", id, id))
		}
	}
	return warnings
}
