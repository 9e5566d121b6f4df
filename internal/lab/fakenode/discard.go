package fakenode

import (
	"context"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// DiscardData implements httpapi.Backend. No fake node has another database.
func (n *Node) DiscardData(_ context.Context, id protocol.NodeID, _ string) error {
	return &fsm.RefusedError{Reason: fmt.Sprintf("node %s has no data that conflicts with the cluster's", id)}
}

// Recover implements httpapi.Backend. The fake node remains with node 4, which has more data, and node 5 is lost.
func (n *Node) Recover(_ context.Context, order api.Recover) (api.Recovery, error) {
	if order.Confirm && !slices.Contains(order.Lost, 5) {
		return api.Recovery{}, &fsm.RefusedError{Reason: "node 5 does not answer: start it, or name it with --lost"}
	}
	at := func(lsn protocol.LSN) protocol.Position { return protocol.Position{Timeline: 3, LSN: lsn} }
	return api.Recovery{Done: order.Confirm, Position: at(900), Best: 4, RaftTerm: 3, RaftIndex: 17, Seen: at(950),
		Lost: []protocol.NodeID{5},
		Remaining: []api.RemainingNode{{NodeID: 1, Position: at(800), Voter: true},
			{NodeID: 4, Position: at(900), Voter: true}},
	}, nil
}
