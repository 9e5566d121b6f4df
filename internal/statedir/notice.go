package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// NoticeOf returns what the other nodes are told about an error that keeps a node from starting.
func NoticeOf(node protocol.NodeID, err error) transport.Notice {
	n := transport.Notice{Node: node, Cause: err.Error(),
		Damaged: errors.Is(err, logstore.ErrCorrupt) || errors.Is(err, fencing.ErrCorrupt)}
	// The reason may quote an entry, which not every reader of the status may see.
	if damage, is := errors.AsType[*logstore.CorruptionError](err); is {
		if n.Cause = damage.File; damage.Line > 0 {
			n.Cause += fmt.Sprintf(", line %d", damage.Line)
		}
	}
	return n
}

// LastMembers returns the HA addresses in the last readable configuration of a directory that may be damaged. The
// settings are not enough to find the others: those of a cluster's first node may name only itself.
func LastMembers(dir string) map[protocol.NodeID]string {
	var last raft.SnapshotMeta
	snapshots, _ := os.ReadDir(filepath.Join(dir, "snapshots")) // there may be none
	for _, snapshot := range snapshots {
		var meta raft.SnapshotMeta
		err := durable.ReadJSON(filepath.Join(dir, "snapshots", snapshot.Name(), "meta.json"), &meta)
		if err == nil && meta.Index > last.Index {
			last = meta
		}
	}
	for entry, err := range jsonlstore.Cat(dir, jsonlstore.WithForeignCommands(command.Normalize)) {
		if err == nil && entry.Type == raft.LogConfiguration && entry.Index > last.Index {
			decodeConfiguration(entry.Data, &last.Configuration)
		}
	}
	members := map[protocol.NodeID]string{}
	for _, server := range last.Configuration.Servers {
		if id, err := protocol.ParseNodeID(string(server.ID)); err == nil {
			members[id] = string(server.Address)
		}
	}
	return members
}

// decodeConfiguration leaves c as it is if data is malformed, at which hashicorp/raft panics.
func decodeConfiguration(data []byte, c *raft.Configuration) {
	defer func() { _ = recover() }()
	*c = raft.DecodeConfiguration(data)
}
