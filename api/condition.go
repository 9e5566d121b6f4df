package api

// Condition describes how well the database of a node works.
type Condition struct {
	Serving   bool          `json:"serving"`            // clients can use it in its current role
	Fault     string        `json:"fault,omitempty"`    // why it does not serve
	ReplayLag uint64        `json:"replay_lag"`         // LSNs that it has stored and queries cannot see yet
	Warnings  []string      `json:"warnings,omitempty"` // those of another node may be shortened
	Copy      *CopyProgress `json:"copy,omitempty"`     // while it is copied from another node
	// Handover is the reason and the present step while a primary ends its sessions on purpose.
	Handover string `json:"handover,omitempty"`
}

// CopyProgress is how far the copy of a database has got.
type CopyProgress struct {
	DoneBytes  int64 `json:"done_bytes"`
	TotalBytes int64 `json:"total_bytes"` // an estimate; 0 if there is none
}
