package fsm

import (
	"bytes"
	"iter"
	"strings"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// Difference yields the commands that give s the contents of other. What belongs to the cluster
// itself stays as it is: its nodes and the keys under ReservedPrefix. So do settings that only s
// has, and shards of nodes that s does not have. The sequence can be
// used once.
func (s *State) Difference(other *State) iter.Seq[command.Command] {
	return func(yield func(command.Command) bool) {
		for key, value := range other.settings.all {
			if now, there := s.settings.get(key); (!there || now != value) &&
				!yield(command.UpdateConfig{Key: key, Value: value}) {
				return
			}
		}
		for shard, node := range other.shards.all {
			_, member := s.members.get(node)
			if now, there := s.shards.get(shard); member && (!there || now != node) &&
				!yield(command.AssignShard{TableID: shard.table, ShardID: shard.shard, NodeID: node}) {
				return
			}
		}
		for key := range s.kv.all {
			if _, there := other.kv.get(key); !there && !isReserved(key) &&
				!yield(command.KvWrite{Key: []byte(key), Delete: true}) {
				return
			}
		}
		type pair struct {
			key   string
			value []byte
		}
		pairs := make([]pair, 0, other.kv.size)
		for key, value := range other.kv.all {
			pairs = append(pairs, pair{key, value.data})
		}
		other = nil // large states fit into memory once, and not twice: what has been used is released
		for i, p := range pairs {
			pairs[i] = pair{}
			if now, there := s.kv.get(p.key); !isReserved(p.key) && (!there || !bytes.Equal(now.data, p.value)) &&
				!yield(command.KvWrite{Key: []byte(p.key), Value: p.value}) {
				return
			}
		}
	}
}

func isReserved(key string) bool { return strings.HasPrefix(key, ReservedPrefix) }
