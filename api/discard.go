package api

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Discard orders a node to give up data that is not the cluster's.
type Discard struct {
	Node   protocol.NodeID `json:"node"`
	Reason string          `json:"reason,omitempty"`
}

// DiscardData orders a node to give up data that is not the cluster's, so that it can copy the primary's. It
// returns when the order is stored. The cluster refuses it for a node that has no such data.
func (c *Client) DiscardData(ctx context.Context, node protocol.NodeID, reason string) error {
	var rules Rules
	return c.post(ctx, "/v1/discard", Discard{Node: node, Reason: reason}, &rules)
}
