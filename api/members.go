package api

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// AddMember asks to add the node at an HA address to the cluster.
type AddMember struct {
	Address string `json:"address"`           // host:port
	Replica bool   `json:"replica,omitempty"` // the node has no vote; a voter gives its vote up
	// AcceptRisk permits a change after which the loss of one more voter stops all writes.
	AcceptRisk bool   `json:"accept_risk,omitempty"`
	Reason     string `json:"reason"`
}

// RemoveMember asks to remove a node from the cluster for good.
type RemoveMember struct {
	Node       protocol.NodeID `json:"node"`
	AcceptRisk bool            `json:"accept_risk,omitempty"` // as in AddMember
	Reason     string          `json:"reason"`
}

// MemberChanged has the ID of the node that was added or removed.
type MemberChanged struct {
	NodeID protocol.NodeID `json:"node_id"`
}

// AddMember adds a node to the cluster, and returns its ID. The node runs with an empty state
// directory and the address of any other node. The call returns when the cluster has accepted
// that. The node gets its vote when it has caught up.
func (c *Client) AddMember(ctx context.Context, m AddMember) (a MemberChanged, err error) {
	err = c.post(ctx, "/v1/members", m, &a)
	return a, err
}

// RemoveMember removes a node from the cluster for good, and returns when that is done. A primary
// hands over first.
func (c *Client) RemoveMember(ctx context.Context, m RemoveMember) error {
	var a MemberChanged
	return c.post(ctx, "/v1/members/remove", m, &a)
}
