package ha

import (
	"context"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Recover implements httpapi.Backend.
func (b backend) Recover(ctx context.Context, order api.Recover) (api.Recovery, error) {
	if err := b.Err(); err != nil {
		return api.Recovery{}, err
	}
	done, err := b.core.Recoverer.Recover(ctx,
		core.RecoveryOrder{Confirm: order.Confirm, Lost: order.Lost, Alone: order.Alone, Mark: b.mark(ctx, order.Reason)})
	if err != nil {
		return api.Recovery{}, err
	}
	log := done.Nodes[done.Author]
	r := api.Recovery{Done: order.Confirm, Position: done.Position, Best: done.Best, RaftTerm: log.LogTerm,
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
	}
	return r, nil
}
