// Package command defines the commands of the replicated state machine and their
// canonical encoding: compact JSON, as it appears in raft_log.jsonl.
//
//	"Noop"
//	{"AddNode":{"node_id":1,"address":"10.0.0.1:5433"}}
//	{"RemoveNode":{"node_id":1}}
//	{"AssignShard":{"table_id":7,"shard_id":0,"node_id":1}}
//	{"TransferShard":{"table_id":7,"shard_id":0,"from_node":1,"to_node":3}}
//	{"UpdateConfig":{"key":"k","value":"v"}}
//	{"KvWrite":{"key":[107],"value":[118]}}        value null: delete
//	{"KvBatch":{"writes":"AWsCdg=="}}              several KvWrites
//
// For all but the last one, this is AionDB's encoding byte for byte. Many JSON texts mean the same command;
// the canonical one has no white space, its fields are in the order above, and it
// escapes only ", \ and the control characters below U+0020. Backspace, tab,
// newline, form feed and carriage return have the short escape, the others \u00xx in
// lower case. [Encode] writes only the canonical text, [Decode] reads all of them,
// and [IsCanonical] recognizes the canonical one without decoding.
//
// # Compatibility
//
// All nodes must change their state in the same way, so a node never applies a
// command that it understands only in part. Decode rejects a command or a field
// that this version does not know with [ErrUnknown], and the state machine halts. A
// new command or field may therefore be written only when every node knows it.
//
// The functions are safe for concurrent use.
package command

import (
	"errors"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of a command.
const (
	// MaxCommandLen bounds the encoding of a command, in bytes. A byte of data takes
	// up to 4 characters.
	MaxCommandLen = 4*MaxDataLen + 1<<10
	// MaxDataLen is how many bytes the key and value of a KvWrite can always have
	// together. More is possible if their encoding fits into MaxCommandLen.
	MaxDataLen = 1 << 20
)

var (
	// ErrMalformed is wrapped by every error of this package.
	ErrMalformed = errors.New("malformed command")
	// ErrUnknown is wrapped too if this version does not know the command or one of its
	// fields. A newer version may have written it.
	ErrUnknown = errors.New("unknown")
	// ErrTooLong is wrapped too if an encoding is longer than MaxCommandLen.
	ErrTooLong = errors.New("command too long")
)

// Command is a value, not a pointer, of one of the types below or a KvBatch.
type Command interface {
	// Name returns the name of the command in the encoding, such as "AddNode".
	Name() string
}

// Noop changes nothing. A leader commits one to get an epoch.
type Noop struct{}

// AddNode adds a member or changes its address.
type AddNode struct {
	NodeID  protocol.NodeID
	Address string // UTF-8
}

// RemoveNode removes a member and all its shard assignments.
type RemoveNode struct {
	NodeID protocol.NodeID
}

// AssignShard assigns a shard of a table to a member, whoever owned it before.
type AssignShard struct {
	TableID uint64
	ShardID uint32
	NodeID  protocol.NodeID
}

// TransferShard moves a shard of a table from its owner to another member.
type TransferShard struct {
	TableID  uint64
	ShardID  uint32
	FromNode protocol.NodeID
	ToNode   protocol.NodeID
}

// UpdateConfig changes one setting.
type UpdateConfig struct {
	Key   string // UTF-8
	Value string // UTF-8
}

// RevisionOffsetKey holds what is added to Raft indexes to get revisions, in decimal. It is its own name in Later.
const RevisionOffsetKey = "ha/revision-offset"

// KvWrite sets or deletes one key. nil and empty slices are equivalent; Decode
// returns empty ones.
type KvWrite struct {
	Key    []byte
	Value  []byte // empty if Delete is set
	Delete bool
}

// Name returns the name of the command.
func (Noop) Name() string          { return nameNoop }
func (AddNode) Name() string       { return nameAddNode }
func (RemoveNode) Name() string    { return nameRemoveNode }
func (AssignShard) Name() string   { return nameAssignShard }
func (TransferShard) Name() string { return nameTransferShard }
func (UpdateConfig) Name() string  { return nameUpdateConfig }
func (KvWrite) Name() string       { return nameKvWrite }

const (
	nameNoop          = "Noop"
	nameAddNode       = "AddNode"
	nameRemoveNode    = "RemoveNode"
	nameAssignShard   = "AssignShard"
	nameTransferShard = "TransferShard"
	nameUpdateConfig  = "UpdateConfig"
	nameKvWrite       = "KvWrite"
)
