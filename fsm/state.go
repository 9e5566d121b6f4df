package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of the state. A command that would exceed one is refused. A command that
// adds nothing never is.
const (
	MaxMembers = 1 << 10 // members
	MaxShards  = 1 << 16 // shard assignments
	// MaxDataSize bounds the settings and the key-value space together, in bytes:
	// keys, values, and RecordOverhead for each pair. Keys under ReservedPrefix do
	// not count, so that a full state cannot prevent a failover.
	MaxDataSize = 256 << 20
	// MaxReservedSize bounds the keys under ReservedPrefix in the same way, without
	// the timeline history.
	MaxReservedSize = 16 << 20
	// MaxForks bounds the timeline history.
	MaxForks = 1 << 20
	// RecordOverhead is the size of a setting or key besides its bytes.
	RecordOverhead = 128
	// MaxKVList bounds the entries that one KVList returns.
	MaxKVList = 10_000
)

// State is the replicated state. It is deterministic and not safe for concurrent
// use. Copy it with Clone, not by assignment.
type State struct {
	members  tree[protocol.NodeID, string]
	shards   tree[shardKey, protocol.NodeID]
	settings tree[string, string]
	kv       tree[string, kvValue]

	history      protocol.History // the forks under TimelinePrefix in kv; append only
	dataSize     int              // counted as for MaxDataSize
	reservedSize int              // counted as for MaxReservedSize
	index, term  uint64           // of the last applied command
	revisions    revisions
	cache        *decoded
}

type shardKey struct {
	table uint64
	shard uint32
}

type kvValue struct {
	data     []byte // immutable
	revision uint64
}

// NewState returns the state before the first command.
func NewState() *State {
	return &State{
		members: tree[protocol.NodeID, string]{compare: cmp.Compare[protocol.NodeID]},
		shards: tree[shardKey, protocol.NodeID]{compare: func(a, b shardKey) int {
			return cmp.Or(cmp.Compare(a.table, b.table), cmp.Compare(a.shard, b.shard))
		}},
		settings: tree[string, string]{compare: strings.Compare},
		kv:       tree[string, kvValue]{compare: strings.Compare},
		cache:    new(decoded),
	}
}

// Clone returns an independent copy. It is cheap however large the state is,
// because both share memory that is never modified.
func (s *State) Clone() *State {
	// Without clipping, appending to the copy would write into the original's
	// array.
	c := *s
	c.history = slices.Clip(c.history)
	return &c
}

// Apply applies the command of the log entry at index, written in term. Indexes
// must increase and terms must not decrease; otherwise the entry is refused. Apply
// does not keep memory of c.
//
// The rules are: AddNode needs a node ID and an address of 1 to protocol.MaxAddrLen
// bytes. RemoveNode needs a member. AssignShard and TransferShard need a member as
// the target, and TransferShard needs the owner as the source. A command whose
// effect already exists changes nothing and is not refused.
func (s *State) Apply(index, term uint64, c command.Command) Result {
	if index <= s.index || term < s.term {
		return Result{Index: index, Refused: fmt.Sprintf(
			"entry %d of term %d is not after entry %d of term %d", index, term, s.index, s.term)}
	}
	s.index, s.term = index, term
	r := s.execute(c)
	r.Index = s.indexFor(c)
	return r
}

// execute applies c as the entry at s.index of s.term.
func (s *State) execute(c command.Command) Result {
	switch c := c.(type) {
	case command.Noop:
		return Result{}
	case command.AddNode:
		return s.addNode(c)
	case command.RemoveNode:
		return s.removeNode(c)
	case command.AssignShard:
		return s.assignShard(c)
	case command.TransferShard:
		return s.transferShard(c)
	case command.UpdateConfig:
		return s.updateConfig(c)
	case command.KvWrite:
		return s.kvWrite(c)
	case command.KvBatch:
		return s.kvBatch(c)
	}
	return refuse("%T is not a command", c)
}

func refuse(format string, args ...any) Result { return Result{Refused: fmt.Sprintf(format, args...)} }

func (s *State) addNode(c command.AddNode) Result {
	switch {
	case c.NodeID == protocol.NoNode:
		return refuse("there is no node 0: node IDs start at 1")
	case c.Address == "":
		return refuse("node %d has no address", c.NodeID)
	case len(c.Address) > protocol.MaxAddrLen:
		return refuse("the address of node %d has %d bytes, at most %d are possible",
			c.NodeID, len(c.Address), protocol.MaxAddrLen)
	case !utf8.ValidString(c.Address):
		return refuse("the address of node %d is not UTF-8", c.NodeID)
	}
	address, member := s.members.get(c.NodeID)
	if address == c.Address {
		return Result{}
	}
	if !member && s.members.size >= MaxMembers {
		return refuse("there are already %d members: remove one first", s.members.size)
	}
	s.members.put(c.NodeID, c.Address)
	return Result{Changed: true}
}

func (s *State) removeNode(c command.RemoveNode) Result {
	if !s.members.remove(c.NodeID) {
		return refuse("node %d is not a member", c.NodeID)
	}
	r := Result{Changed: true}
	for shard := range s.eachShard {
		if shard.NodeID == c.NodeID {
			r.Removed = append(r.Removed, shard)
		}
	}
	for _, shard := range r.Removed {
		s.shards.remove(shardKey{shard.TableID, shard.ShardID})
	}
	return r
}

func (s *State) assignShard(c command.AssignShard) Result {
	if _, ok := s.members.get(c.NodeID); !ok {
		return refuse("node %d is not a member: add it first", c.NodeID)
	}
	return s.giveShard(shardKey{c.TableID, c.ShardID}, c.NodeID)
}

func (s *State) transferShard(c command.TransferShard) Result {
	key := shardKey{c.TableID, c.ShardID}
	owner, ok := s.shards.get(key)
	if !ok {
		return refuse("shard %d of table %d has no owner: assign it instead", c.ShardID, c.TableID)
	}
	if owner != c.FromNode {
		return refuse("shard %d of table %d belongs to node %d, not to node %d", c.ShardID, c.TableID, owner, c.FromNode)
	}
	if _, ok := s.members.get(c.ToNode); !ok {
		return refuse("node %d is not a member: add it first", c.ToNode)
	}
	return s.giveShard(key, c.ToNode)
}

func (s *State) giveShard(key shardKey, to protocol.NodeID) Result {
	owner, assigned := s.shards.get(key)
	if assigned && owner == to {
		return Result{}
	}
	if !assigned && s.shards.size >= MaxShards {
		return refuse("there are already %d shard assignments, which is the limit", s.shards.size)
	}
	s.shards.put(key, to)
	return Result{Changed: true}
}

func (s *State) updateConfig(c command.UpdateConfig) Result {
	if !utf8.ValidString(c.Key) || !utf8.ValidString(c.Value) {
		return refuse("the key and value of a setting must be UTF-8")
	}
	old, ok := s.settings.get(c.Key)
	if ok && old == c.Value {
		return Result{}
	}
	size := resized(s.dataSize, ok, len(c.Key), len(old), len(c.Value))
	if size > MaxDataSize {
		return refuse("the state holds %d of at most %d bytes: delete something first", s.dataSize, MaxDataSize)
	}
	s.settings.put(c.Key, c.Value)
	s.dataSize = size
	return Result{Changed: true}
}

func (s *State) deleteSetting(name string) Result {
	value, there := s.settings.get(name)
	if there {
		s.settings.remove(name)
		s.dataSize -= len(name) + len(value) + RecordOverhead
	}
	return Result{Changed: there}
}

func (s *State) kvWrite(c command.KvWrite) Result {
	key := string(c.Key)
	if strings.HasPrefix(key, TimelinePrefix) {
		return s.writeTimeline(key, c)
	}
	if c.DeletesSetting() {
		return s.deleteSetting(string(c.Value))
	}
	if key == command.RevisionOffsetKey {
		return s.raiseOffset(c)
	}
	old, ok := s.kv.get(key)
	if c.Delete && !ok || !c.Delete && ok && bytes.Equal(old.data, c.Value) {
		return Result{}
	}
	s.forgetDecoded(key)
	account, limit, revision := &s.dataSize, MaxDataSize, s.Revision()
	if strings.HasPrefix(key, ReservedPrefix) {
		account, limit, revision = &s.reservedSize, MaxReservedSize, s.index
	}
	if c.Delete {
		*account -= len(key) + len(old.data) + RecordOverhead
		s.kv.remove(key)
		return Result{Changed: true}
	}
	size := resized(*account, ok, len(key), len(old.data), len(c.Value))
	if size > limit {
		return refuse("the state holds %d of at most %d bytes: delete something first", *account, limit)
	}
	*account = size
	s.kv.put(key, kvValue{data: bytes.Clone(c.Value), revision: revision})
	return Result{Changed: true}
}

// kvBatch makes all writes of c, or none if one is refused. What belongs to the cluster itself is
// never part of a batch.
func (s *State) kvBatch(c command.KvBatch) Result {
	before, r := s.Clone(), Result{}
	s.kv.begin()
	defer func() { s.kv.end() }()
	for _, w := range c.Writes {
		one := Result{}
		if isReserved(string(w.Key)) {
			one = refuse("a batch cannot write the reserved key %q", w.Key)
		} else {
			one = s.kvWrite(w)
		}
		if one.Refused != "" {
			*s = *before
			return one
		}
		if one.Changed {
			r.Changed, r.written = true, append(r.written, w)
		}
	}
	return r
}

// resized returns a size after a key of length key got a value of length after,
// instead of one of length before if the key existed.
func resized(size int, exists bool, key, before, after int) int {
	if exists {
		return size - before + after
	}
	return size + key + after + RecordOverhead
}
