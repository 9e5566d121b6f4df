package fsm

import (
	"bytes"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Applied returns index and term of the last applied command, 0 and 0 before the
// first. Refused commands count; Raft's own entries do not.
func (s *State) Applied() (index, term uint64) { return s.index, s.term }

// Members returns the members, sorted by node ID, in a new slice.
func (s *State) Members() []Member {
	all := make([]Member, 0, s.members.size)
	for id, address := range s.members.all {
		all = append(all, Member{NodeID: id, Address: address})
	}
	return all
}

// Member returns the member with the given ID.
func (s *State) Member(id protocol.NodeID) (Member, bool) {
	address, ok := s.members.get(id)
	return Member{NodeID: id, Address: address}, ok
}

// Shards returns the shard assignments, sorted by table and shard, in a new slice.
func (s *State) Shards() []Shard {
	return slices.AppendSeq(make([]Shard, 0, s.shards.size), s.eachShard)
}

// eachShard yields the shard assignments, sorted by table and shard.
func (s *State) eachShard(yield func(Shard) bool) {
	for key, owner := range s.shards.all {
		if !yield(Shard{TableID: key.table, ShardID: key.shard, NodeID: owner}) {
			return
		}
	}
}

// Config returns the value of one setting.
func (s *State) Config(key string) (string, bool) { return s.settings.get(key) }

// Settings returns all settings, sorted by key, in a new slice.
func (s *State) Settings() []Setting {
	all := make([]Setting, 0, s.settings.size)
	for key, value := range s.settings.all {
		all = append(all, Setting{Key: key, Value: value})
	}
	return all
}

// KVGet returns a key of the key-value space with its value and revision.
func (s *State) KVGet(key []byte) (Entry, bool) {
	v, ok := s.kv.get(string(key))
	if !ok {
		return Entry{}, false
	}
	return s.entry(string(key), v), true
}

// KVRevision returns the revision of a key, 0 if it does not exist.
func (s *State) KVRevision(key []byte) uint64 {
	v, there := s.kv.get(string(key))
	if !there {
		return 0
	}
	return s.revisionOf(string(key), v)
}

// KVList returns at most limit keys that begin with prefix, sorted as bytes. A
// limit of 0 or above MaxKVList means MaxKVList.
func (s *State) KVList(prefix []byte, limit int) []Entry {
	if limit <= 0 || limit > MaxKVList {
		limit = MaxKVList
	}
	entries := []Entry{}
	s.KVScan(prefix, func(key string, entry func() Entry) bool {
		if len(entries) == limit {
			return false
		}
		entries = append(entries, entry())
		return true
	})
	return entries
}

// KVScan calls visit for every key that begins with prefix, in order, until visit
// returns false. entry copies key and value; it may be called only during visit.
func (s *State) KVScan(prefix []byte, visit func(key string, entry func() Entry) bool) {
	s.KVScanFrom(prefix, "", visit)
}

// KVScanFrom is KVScan without the keys before first.
func (s *State) KVScanFrom(prefix []byte, first string, visit func(key string, entry func() Entry) bool) {
	begin := string(prefix)
	s.kv.ascend(max(begin, first), func(key string, v kvValue) bool {
		return strings.HasPrefix(key, begin) && visit(key, func() Entry { return s.entry(key, v) })
	})
}

func (s *State) entry(key string, v kvValue) Entry {
	return Entry{Key: []byte(key), Value: append([]byte{}, v.data...), Revision: s.revisionOf(key, v)}
}

// History returns the timeline history in a new slice.
func (s *State) History() protocol.History { return slices.Clone(s.history) }

// equal reports whether both states have the same content.
func (s *State) equal(o *State) bool {
	var a, b bytes.Buffer
	return s.WriteSnapshot(&a) == nil && o.WriteSnapshot(&b) == nil && bytes.Equal(a.Bytes(), b.Bytes())
}
