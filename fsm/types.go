package fsm

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Member is a node of the cluster, as registered by AddNode.
type Member struct {
	NodeID  protocol.NodeID `json:"node_id"`
	Address string          `json:"address"`
}

// Shard is a shard of a table and the member it is assigned to.
type Shard struct {
	TableID uint64          `json:"table_id"`
	ShardID uint32          `json:"shard_id"`
	NodeID  protocol.NodeID `json:"node_id"`
}

// Setting is a key of the replicated configuration and its value.
type Setting struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// Entry is a key-value pair. Its slices are copies.
type Entry struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value"`
	Revision uint64 `json:"revision"` // of the command that last changed it; see State.Revision
}

// Result is the effect of a command. Changed is false and Refused is empty if the
// effect already existed.
type Result struct {
	Index   uint64  `json:"index"`             // revision of the command
	Changed bool    `json:"changed"`           // the state has changed
	Removed []Shard `json:"removed,omitempty"` // assignments that a RemoveNode removed, sorted
	Refused string  `json:"refused,omitempty"` // why the command was not applied; "" if it was

	written []command.KvWrite // the writes of a KvBatch that have changed something
}

// Err returns nil, or a *RefusedError if the command was refused.
func (r Result) Err() error {
	if r.Refused == "" {
		return nil
	}
	return &RefusedError{Index: r.Index, Reason: r.Refused}
}

// ErrRefused matches every RefusedError.
var ErrRefused = errors.New("refused")

// RefusedError means that a command was committed but is against the rules of the
// state, on every node. It changed nothing.
type RefusedError struct {
	Index  uint64 // Raft index of the entry
	Reason string
}

// Error returns the reason.
func (e *RefusedError) Error() string { return fmt.Sprintf("refused: %s", e.Reason) }

// Is reports whether target is ErrRefused.
func (e *RefusedError) Is(target error) bool { return target == ErrRefused }

// RevisionError means that a key does not have the revision that a conditional
// write requires. Nothing was written.
type RevisionError struct {
	Key  []byte
	Want uint64 // required by the write; 0: the key must not exist
	Have uint64 // 0: the key does not exist
}

// Error describes the difference.
func (e *RevisionError) Error() string {
	switch {
	case e.Have == 0:
		return fmt.Sprintf("key %q does not exist, want revision %d: nothing was written", e.Key, e.Want)
	case e.Want == 0:
		return fmt.Sprintf("key %q already exists with revision %d: nothing was written", e.Key, e.Have)
	}
	return fmt.Sprintf("key %q has revision %d, want %d: nothing was written", e.Key, e.Have, e.Want)
}

// Change describes an applied entry to the functions registered with OnApply. They
// share its memory and must not modify it.
type Change struct {
	Index, Term uint64
	Command     command.Command
	Result      Result
	// Restored is true if a snapshot that was taken at Index has replaced the whole
	// state. Command is Noop then.
	Restored bool

	offset uint64 // Index plus this is the revision
}

// Consistency defines how fresh a read must be.
type Consistency uint8

// The kinds of reads.
const (
	// Linearizable reads see every write that was acknowledged before they started.
	Linearizable Consistency = 0
	// Stale reads see the local state, which may be old. Freshness contains its age.
	Stale Consistency = 1
)

// String returns "linearizable" or "stale".
func (c Consistency) String() string {
	switch c {
	case Linearizable:
		return "linearizable"
	case Stale:
		return "stale"
	}
	return fmt.Sprintf("consistency(%d)", uint8(c))
}

// Freshness describes the state that a read saw.
type Freshness struct {
	Stale bool   `json:"stale"`  // the read was not linearizable
	AgeMS int64  `json:"age_ms"` // the state has every write that was acknowledged longer ago; -1: unknown
	Index uint64 `json:"index"`  // State.Revision
}
