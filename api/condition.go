package api

import "github.com/aiondb/aiondb-ha/protocol"

// Condition describes how well the database of a node works.
type Condition struct {
	Serving   bool          `json:"serving"`            // clients can use it in its current role
	Fault     string        `json:"fault,omitempty"`    // why it does not serve
	ReplayLag uint64        `json:"replay_lag"`         // LSNs that it has stored and queries cannot see yet
	Warnings  []string      `json:"warnings,omitempty"` // those of another node may be shortened
	Copy      *CopyProgress `json:"copy,omitempty"`     // while it is copied from another node
	// Handover is the reason and the present step while a primary ends its sessions on purpose.
	Handover string `json:"handover,omitempty"`
	// Stream is the way by which a replica gets its log, if the database has several: "direct" or "relay" for PostgreSQL.
	Stream string `json:"stream,omitempty"`
	// StreamReason is why that is not the best way.
	StreamReason string `json:"stream_reason,omitempty"`
}

// CopyProgress is how far the copy of a database has got.
type CopyProgress struct {
	DoneBytes  int64 `json:"done_bytes"`
	TotalBytes int64 `json:"total_bytes"` // an estimate; 0 if there is none
}

// Stream is the way by which a replica gets its log. The fields are those of its Condition.
type Stream struct {
	NodeID protocol.NodeID `json:"node_id"`
	Way    string          `json:"way"`
	Reason string          `json:"reason,omitempty"`
}
