package api

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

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
	// Settings is absent if the database takes no settings from the cluster, or has not got them yet.
	Settings *SettingsState `json:"settings,omitempty"`
	// Version is that of the database's server, if the engine reports one.
	Version string `json:"version,omitempty"`
	// Findings has the Warnings with their codes. It is absent if the node runs a release without codes.
	Findings []protocol.Finding `json:"findings,omitempty"`
	// FaultCode is the code of the finding about Fault. It is absent if that is database_down.
	FaultCode string `json:"fault_code,omitempty"`
	// Archive is absent unless the node is a primary that archives its log.
	Archive *protocol.ArchiveState `json:"archive,omitempty"`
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

// DatabaseSettings begins the names of the replicated settings that configure the database on all nodes.
const DatabaseSettings = "ha.database/"

// SettingsState is what a database has done with the settings whose names begin with DatabaseSettings.
type SettingsState struct {
	Digest string `json:"digest"` // see SettingsDigest
	// Unused has the names whose value or removal is not in effect, each with a short reason. If there are too many for
	// the report of another node, the name "*" stands for all.
	Unused map[string]string `json:"unused,omitempty"`
	// OwnRules has the access rules of the server that apply after the cluster's, one line each. It is absent if they are
	// too many for the report of another node.
	OwnRules []string `json:"own_rules,omitempty"`
}

// SettingsDigest identifies the settings of a database. Their names are without DatabaseSettings.
func SettingsDigest(values map[string]string) string {
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		fmt.Fprintf(sum, "%q=%q\n", name, values[name])
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}
