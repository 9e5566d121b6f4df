package apiview

import (
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Upgrade describes a major upgrade.
func Upgrade(o upgrade.Order) api.Upgrade {
	u := api.Upgrade{ID: o.ID, Version: o.Version, Phase: string(o.Phase), Failure: o.Failure, Source: o.Source,
		Nodes: []api.UpgradeNode{}} // in JSON an empty list, not null
	for _, n := range o.Nodes {
		u.Nodes = append(u.Nodes, api.UpgradeNode{NodeID: n.ID, Stage: string(n.Stage), Problem: n.Problem, Notes: n.Notes})
	}
	return u
}

// Recovery describes a recovery, which is only a plan unless it was confirmed.
func Recovery(done core.Recovered, confirmed bool) api.Recovery {
	log := done.Nodes[done.Author]
	r := api.Recovery{Done: confirmed, Position: done.Position, Best: done.Best, RaftTerm: log.LogTerm,
		RaftIndex: log.Index, Seen: done.Seen, Lost: append([]protocol.NodeID{}, done.Lost...), Shards: len(done.Shards),
		UndoneUpgrade: done.Undone}
	for _, id := range done.Remaining() {
		has := done.Nodes[id]
		node := api.RemainingNode{NodeID: id, Voter: slices.Contains(done.Voters, id), Witness: has.Witness,
			Foreign: slices.Contains(done.Foreign, id)}
		if has.Copy != nil {
			node.Position = has.Copy.Position
		}
		if has.Heard.After(r.LastContact) {
			r.LastContact = has.Heard.UTC()
		}
		r.Remaining = append(r.Remaining, node)
		r.LogicalSlots = append(r.LogicalSlots, has.Slots...)
	}
	for _, id := range done.Stateless {
		r.Stateless = append(r.Stateless, api.StatelessNode{NodeID: id, Position: done.Held[id]})
	}
	r.LogicalSlots = slices.Compact(slices.Sorted(slices.Values(r.LogicalSlots)))
	return r
}

// Operations describes the operations that run or wait.
func Operations(all []ops.Progress) (out []api.Operation) {
	for _, p := range all {
		out = append(out, api.Operation{Kind: strings.ReplaceAll(string(p.Kind), " ", "_"), NodeID: p.Node, Text: p.Text,
			Step: p.Step, Waiting: p.Waiting})
	}
	return out
}
