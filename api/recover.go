package api

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Recover asks the running nodes to go on after their cluster has lost its majority.
type Recover struct {
	// Confirm carries the recovery out. Without it, the answer shows the plan, and nothing changes.
	Confirm bool `json:"confirm,omitempty"`
	// Lost must name exactly the members that do not answer, if Confirm is set.
	Lost []protocol.NodeID `json:"lost,omitempty"`
	// Alone accepts that writes have no second copy, if only one node with data remains.
	Alone  bool   `json:"alone,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Recovery says how a cluster goes on, and what it may lose.
type Recovery struct {
	Done bool `json:"done"` // false: this is the plan
	// Position is the best one of the remaining nodes, that of Best. The writes after it are missing, and no others.
	Position protocol.Position `json:"missing_after_position"`
	Best     protocol.NodeID   `json:"best"`
	// RaftTerm and RaftIndex are the entry of Raft's log after which changes of the replicated state are missing.
	RaftTerm  uint64 `json:"missing_after_raft_term"`
	RaftIndex uint64 `json:"missing_after_raft_index"`
	// Seen is the highest position at which a lost node was seen. It may have written more since.
	Seen protocol.Position `json:"lost_nodes_seen_at,omitzero"`
	// LastContact is when a remaining node last heard a leader. It is zero if all have started since. It does not bound
	// the loss: a database can lag, and a message can arrive long after it was sent.
	LastContact time.Time         `json:"last_contact,omitzero"`
	Remaining   []RemainingNode   `json:"remaining"`
	Lost        []protocol.NodeID `json:"lost"`
	Shards      int               `json:"unassigned_shards,omitempty"` // how many the lost nodes had
	// UndoneUpgrade is the major version of an upgrade that the recovery takes back, 0 if there is none.
	UndoneUpgrade int `json:"undone_upgrade,omitempty"`
	// LogicalSlots are PostgreSQL's slots whose consumers may have read beyond Position. Each is held or lost.
	LogicalSlots []string `json:"logical_slots,omitempty"`
	// Stateless has those of Lost that run without their state directories. A recovery does not use their data.
	Stateless []StatelessNode `json:"stateless,omitempty"`
}

// StatelessNode is a running node that has lost its state directory, but perhaps not its database.
type StatelessNode struct {
	NodeID protocol.NodeID `json:"node_id"`
	// Position is zero if the database is empty, is not the cluster's, or does not answer.
	Position protocol.Position `json:"position,omitzero"`
}

// RemainingNode is a node that goes on after a recovery.
type RemainingNode struct {
	NodeID   protocol.NodeID   `json:"node_id"`
	Position protocol.Position `json:"position"`
	Voter    bool              `json:"voter"` // afterwards
	Witness  bool              `json:"witness,omitempty"`
	// Foreign means that its data is not the cluster's. It is no copy of a write until that is discarded.
	Foreign bool `json:"foreign,omitempty"`
}

// Recover returns how the running nodes would go on without the others. With order.Confirm they do, and acknowledged
// writes that none of them has are lost. The call returns before the next primary is elected. It is refused while there
// is a majority.
func (c *Client) Recover(ctx context.Context, order Recover) (r Recovery, err error) {
	err = c.post(ctx, "/v1/recover", order, &r)
	return r, err
}
