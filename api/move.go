package api

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Move asks that exactly some members vote. The others stay members without a vote.
type Move struct {
	To         []protocol.NodeID `json:"to"`
	AcceptRisk bool              `json:"accept_risk,omitempty"` // as in AddMember
	Reason     string            `json:"reason"`
}

// PendingMove is a move that the cluster has not carried out yet.
type PendingMove struct {
	To   []protocol.NodeID `json:"to"`
	Step string            `json:"step"` // what it does, or waits for
	Mark
}

// Replica is a member that has data and no vote, such as a node of a second site.
type Replica struct {
	NodeID protocol.NodeID `json:"node_id"`
	// Connected is false if the node has not answered lately. About itself, a node says whether a voter has.
	Connected bool `json:"connected"`
	// LossMS is the time whose commits would be lost if only this copy remained, at most; null if that is unknown.
	LossMS *int64 `json:"loss_ms"`
}

// Move moves the cluster to some of its members, without losing a write. It returns when the cluster has stored the
// order, which replaces an earlier one. Status.Move is set until the order is carried out.
func (c *Client) Move(ctx context.Context, m Move) (s Status, err error) {
	err = c.post(ctx, "/v1/move", m, &s)
	return s, err
}
