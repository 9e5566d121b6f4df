package apiview

import (
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
)

// Rules describes the stored rules for failover.
func Rules(stored fsm.Rules) api.Rules {
	rules := api.Rules{
		Pause:       (*api.Mark)(stored.Pause),
		Maintenance: nodeMarks(stored.Maintenance),
		Witnesses:   nodeMarks(stored.Witnesses),
	}
	if p := stored.Permit; p != nil {
		rules.Permit = &api.Permit{NodeID: p.NodeID, After: p.After, Mark: api.Mark(p.Mark),
			Position: p.Position, Expires: p.Expires}
	}
	if set := stored.WriteSet; set != nil {
		rules.WriteSet = &api.WriteSet{Nodes: set.Nodes, Complete: set.Complete, Mark: api.Mark(set.Mark)}
	}
	return rules
}

func nodeMarks(stored []fsm.NodeMark) []api.NodeMark {
	marks := make([]api.NodeMark, len(stored)) // in JSON an empty list, not null
	for i, m := range stored {
		marks[i] = api.NodeMark{NodeID: m.NodeID, Mark: api.Mark(m.Mark)}
	}
	return marks
}
