package fakenode

import (
	"context"
	"fmt"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// DiscardData implements httpapi.Backend. No fake node has another database.
func (n *Node) DiscardData(_ context.Context, id protocol.NodeID, _ string) error {
	return &fsm.RefusedError{Reason: fmt.Sprintf("node %s has no data that conflicts with the cluster's", id)}
}
