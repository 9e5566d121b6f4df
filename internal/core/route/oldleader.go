package route

import (
	"context"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// checkLeaderKnows refuses to forward a later reserved key to a leader of an older version.
// That leader has no upgrade gate for it: it would commit a plain write, and old and new nodes
// would apply it differently. Batches need no question, because every leader has their gate.
func checkLeaderKnows(ctx context.Context, nodes failover.Peers, leader protocol.NodeID,
	r protocol.ForwardRequest) error {
	data := r.Payload
	if r.Kind == protocol.ForwardProposeIf {
		data = data[8:] // after the revision
	} else if r.Kind != protocol.ForwardPropose {
		return nil
	}
	name := command.Needs(data)
	if name == "" || command.IsBatch(data) {
		return nil
	}
	other, err := peers.AskIntroduction(ctx, nodes, leader)
	if err != nil {
		return fmt.Errorf("%w: %w", &failover.NotLeaderError{Leader: leader}, err)
	}
	if !slices.Contains(other.Commands, name) {
		return &fsm.RefusedError{Reason: fmt.Sprintf("node %s does not know the command: upgrade it", leader)}
	}
	return nil
}
