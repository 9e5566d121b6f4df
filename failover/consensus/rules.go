package consensus

import (
	"slices"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
)

// Rules returns the failover rules in a state, as the driver needs them.
func Rules(s *fsm.State) machine.Rules {
	rules := s.Rules()
	out := machine.Rules{Paused: rules.Pause != nil}
	for _, m := range rules.Maintenance {
		out.Maintenance = append(out.Maintenance, m.NodeID)
	}
	for _, c := range s.MemberChanges() {
		if c.Identity != "" {
			continue
		}
		if !c.Removed && !slices.Contains(out.Maintenance, c.NodeID) {
			out.Leaving = append(out.Leaving, c.NodeID)
		}
		out.Maintenance = append(out.Maintenance, c.NodeID) // a primary that is removed hands over first
	}
	slices.Sort(out.Maintenance)
	out.Maintenance = slices.Compact(out.Maintenance)
	for _, m := range rules.Witnesses {
		out.Witnesses = append(out.Witnesses, m.NodeID)
	}
	if set := rules.WriteSet; set != nil {
		out.WriteSet = machine.WriteSet{Nodes: set.Nodes, Complete: set.Complete}
	}
	if p := rules.Permit; p != nil {
		out.Permit = machine.Permit{Node: p.NodeID, After: p.After, Lossless: p.Lossless}
	}
	return out
}
