package fsm

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// The kinds of an Update, with what Key and Value mean.
const (
	KindKey     = "key"     // a key of the key-value space
	KindSetting = "setting" // a replicated setting
	KindShard   = "shard"   // Key is TABLE/SHARD, and Value the ID of its node
	KindNode    = "node"    // Key is the ID of a node, and Value the address of its database
)

// Update is one change of the replicated state. A command that changes several things causes
// several updates with the same revision.
type Update struct {
	Kind    string
	Entry          // Revision is that of the command. Its memory is shared: do not modify it.
	Deleted bool   // there is no Value
	Cursor  Cursor // to continue behind this update
}

// Cursor is a place in the sequence of updates. It means the same on every node. The zero value
// means the end: only updates to come.
type Cursor struct {
	revision, term uint64
	part           uint32 // of the updates of revision, the last one before this place
}

// allParts is the part of a cursor behind all updates of a revision.
const allParts = math.MaxUint32

// From returns the place before the updates of a revision. The first revision is 1. A cursor that
// came with an update is better: it also notices that the cluster has lost that update.
func From(revision uint64) Cursor {
	return Cursor{revision: max(revision, 1) - 1, part: allParts}
}

// String returns the cursor in a form for ParseCursor.
func (c Cursor) String() string {
	text := strconv.AppendUint(nil, c.revision, 10)
	text = strconv.AppendUint(append(text, '-'), c.term, 10)
	if c.part != allParts {
		text = strconv.AppendUint(append(text, '-'), uint64(c.part), 10)
	}
	return string(text)
}

// ParseCursor reads the result of Cursor.String.
func ParseCursor(text string) (Cursor, error) {
	fields := strings.Split(text, "-")
	numbers := [3]uint64{2: allParts}
	bad := len(fields) < 2 || len(fields) > len(numbers)
	for i := 0; i < len(fields) && !bad; i++ {
		n, err := strconv.ParseUint(fields[i], 10, 64)
		numbers[i], bad = n, err != nil
	}
	if bad || numbers[2] > allParts {
		return Cursor{}, fmt.Errorf("%q is not a cursor: want one that came with an update", text)
	}
	return Cursor{revision: numbers[0], term: numbers[1], part: uint32(numbers[2])}, nil
}

// before reports whether c is before o.
func (c Cursor) before(o Cursor) bool {
	return c.revision < o.revision || c.revision == o.revision && c.part < o.part
}

// ErrCompacted matches every CompactedError.
var ErrCompacted = errors.New("compacted")

// CompactedError means that a watcher cannot continue without a gap. Read the state again, and watch
// from the revision behind the index of that read.
type CompactedError struct {
	After  uint64 // the revision that the watcher has seen
	Oldest uint64 // the node still has the updates from this revision on
	Lost   bool   // the cluster was recovered without that revision
}

// Error describes what is missing.
func (e *CompactedError) Error() string {
	if e.Lost {
		return fmt.Sprintf("the cluster was recovered without revision %d: read the state again, and watch from there",
			e.After)
	}
	return fmt.Sprintf("not all updates after revision %d are kept, only those from revision %d on: "+
		"read the state again, and watch from there", e.After, e.Oldest)
}

// Is reports whether target is ErrCompacted.
func (e *CompactedError) Is(target error) bool { return target == ErrCompacted }

// updatesOf returns what a command has changed. It reports false if it does not know the command.
func updatesOf(c Change) (updates []Update, known bool) {
	if !c.Result.Changed {
		return nil, true
	}
	put := func(kind, key, value string) []Update {
		return []Update{{Kind: kind, Entry: Entry{Key: []byte(key), Value: []byte(value)}}}
	}
	switch c := c.Command.(type) {
	case command.KvWrite:
		updates = []Update{updateOf(c)}
	case command.UpdateConfig:
		updates = put(KindSetting, c.Key, c.Value)
	case command.AssignShard:
		updates = put(KindShard, shardName(c.TableID, c.ShardID), c.NodeID.String())
	case command.TransferShard:
		updates = put(KindShard, shardName(c.TableID, c.ShardID), c.ToNode.String())
	case command.AddNode:
		updates = put(KindNode, c.NodeID.String(), c.Address)
	case command.RemoveNode:
		updates = []Update{deleted(KindNode, c.NodeID.String())}
	case command.KvBatch:
	default:
		return nil, false
	}
	for _, w := range c.Result.written {
		updates = append(updates, updateOf(w))
	}
	for _, s := range c.Result.Removed {
		updates = append(updates, deleted(KindShard, shardName(s.TableID, s.ShardID)))
	}
	return updates, true
}

func updateOf(w command.KvWrite) Update {
	if w.DeletesSetting() {
		return deleted(KindSetting, string(w.Value))
	}
	return Update{Kind: KindKey, Entry: Entry{Key: w.Key, Value: w.Value}, Deleted: w.Delete}
}

func deleted(kind, key string) Update {
	return Update{Kind: kind, Entry: Entry{Key: []byte(key)}, Deleted: true}
}

func shardName(table uint64, shard uint32) string { return fmt.Sprintf("%d/%d", table, shard) }
