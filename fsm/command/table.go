package command

import (
	"bytes"
	"slices"
)

// firstVersion is the version of the command set that AionDB and every release know.
const firstVersion = 1

// kind is a row of the table of commands.
type kind struct {
	name  string
	since int // the first version of the command set that has it
	// read parses what follows the name.
	read func(*parser) (Command, error)
	// write appends the canonical fields, without the braces around them.
	write func(dst []byte, c Command) []byte
	// is reports whether c has the type of this row.
	is func(c Command) bool
	// keys returns the keys that c writes.
	keys func(c Command) []string
}

// kinds is the table of commands. A command without a row can be neither encoded nor decoded, and a row
// with a later version puts it behind the upgrade gate; see Needs.
var kinds = []kind{
	{name: nameNoop, since: firstVersion, read: func(p *parser) (Command, error) { return Noop{}, p.word("null") },
		is: isA[Noop], keys: noKeys[Command]},
	row(firstVersion, noKeys[AddNode], func(p *parser) (c AddNode, err error) {
		err = p.fields(field{"node_id", node(&c.NodeID)}, field{"address", text(&c.Address)})
		return c, err
	}, func(dst []byte, c AddNode) []byte {
		dst = appendUint(dst, `"node_id":`, uint64(c.NodeID))
		return appendString(append(dst, `,"address":`...), c.Address)
	}),
	row(firstVersion, noKeys[RemoveNode], func(p *parser) (c RemoveNode, err error) {
		err = p.fields(field{"node_id", node(&c.NodeID)})
		return c, err
	}, func(dst []byte, c RemoveNode) []byte {
		return appendUint(dst, `"node_id":`, uint64(c.NodeID))
	}),
	row(firstVersion, noKeys[AssignShard], func(p *parser) (c AssignShard, err error) {
		err = p.fields(field{"table_id", u64(&c.TableID)}, field{"shard_id", u32(&c.ShardID)},
			field{"node_id", node(&c.NodeID)})
		return c, err
	}, func(dst []byte, c AssignShard) []byte {
		dst = appendUint(dst, `"table_id":`, c.TableID)
		dst = appendUint(dst, `,"shard_id":`, uint64(c.ShardID))
		return appendUint(dst, `,"node_id":`, uint64(c.NodeID))
	}),
	row(firstVersion, noKeys[TransferShard], func(p *parser) (c TransferShard, err error) {
		err = p.fields(field{"table_id", u64(&c.TableID)}, field{"shard_id", u32(&c.ShardID)},
			field{"from_node", node(&c.FromNode)}, field{"to_node", node(&c.ToNode)})
		return c, err
	}, func(dst []byte, c TransferShard) []byte {
		dst = appendUint(dst, `"table_id":`, c.TableID)
		dst = appendUint(dst, `,"shard_id":`, uint64(c.ShardID))
		dst = appendUint(dst, `,"from_node":`, uint64(c.FromNode))
		return appendUint(dst, `,"to_node":`, uint64(c.ToNode))
	}),
	row(firstVersion, noKeys[UpdateConfig], func(p *parser) (c UpdateConfig, err error) {
		err = p.fields(field{"key", text(&c.Key)}, field{"value", text(&c.Value)})
		return c, err
	}, func(dst []byte, c UpdateConfig) []byte {
		dst = appendString(append(dst, `"key":`...), c.Key)
		return appendString(append(dst, `,"value":`...), c.Value)
	}),
	row(firstVersion, func(c KvWrite) []string { return []string{string(c.Key)} },
		func(p *parser) (c KvWrite, err error) {
			err = p.fields(field{"key", byteString(&c.Key)}, field{"value", optional(&c.Value, &c.Delete)})
			return c, err
		}, func(dst []byte, c KvWrite) []byte {
			dst = append(appendBytes(append(dst, `"key":`...), c.Key), `,"value":`...)
			if c.Delete {
				return append(dst, `null`...)
			}
			return appendBytes(dst, c.Value)
		}),
	row(2, keysOfBatch, func(p *parser) (c KvBatch, err error) {
		err = p.fields(field{"writes", readWrites(&c.Writes)})
		return c, err
	}, func(dst []byte, c KvBatch) []byte {
		return append(appendWrites(append(dst, `"writes":"`...), c.Writes), '"')
	}),
}

// laterKey is a family of reserved keys whose KvWrite does more than store the value. AionDB can read such
// a line, but an older node would apply it differently, so it is behind the upgrade gate too.
type laterKey struct {
	name   string // what a node that knows these keys tells its peers
	prefix string
}

var laterKeys = []laterKey{
	{"DeleteSetting", deleteSettingKey},
	{RevisionOffsetKey, RevisionOffsetKey},
	// Older nodes merely store the other keys of custody. A repair writes those while a member may be down.
	{"Custody", "ha/custody/cluster"},
}

func row[C Command](since int, keys func(C) []string, read func(*parser) (C, error),
	write func([]byte, C) []byte) kind {
	var zero C
	return kind{
		name:  zero.Name(),
		since: since,
		is:    isA[C],
		keys:  func(c Command) []string { return keys(c.(C)) },
		read:  func(p *parser) (Command, error) { return read(p) },
		write: func(dst []byte, c Command) []byte { return write(dst, c.(C)) },
	}
}

// noKeys is for a row whose command writes no key. Each row has to say which it writes, because a conditional write
// would not wait for a command that is missed.
func noKeys[C Command](C) []string { return nil }

func keysOfBatch(c KvBatch) (keys []string) {
	for _, w := range c.Writes {
		keys = append(keys, string(w.Key))
	}
	return keys
}

// WrittenKeys returns the keys that an encoded command writes, ascending and each once.
func WrittenKeys(data []byte) ([]string, error) {
	c, err := Decode(data)
	if err != nil {
		return nil, err
	}
	keys := kindOf(c.Name()).keys(c)
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

func isA[C Command](c Command) bool {
	_, is := c.(C)
	return is
}

// kindOf returns the row of a command, or nil.
func kindOf(name string) *kind {
	for i := range kinds {
		if kinds[i].name == name {
			return &kinds[i]
		}
	}
	return nil
}

// Later returns the names of the commands and reserved keys that were added after the first version. One
// of them may be proposed only when every node of the cluster has said that it knows it.
func Later() []string {
	var names []string
	for _, k := range kinds {
		if k.since > firstVersion {
			names = append(names, k.name)
		}
	}
	for _, k := range laterKeys {
		names = append(names, k.name)
	}
	return names
}

// Needs returns the name in Later that a node must know to apply data, which is canonical. It returns ""
// if every version applies data in the same way.
func Needs(data []byte) string {
	for _, k := range kinds {
		if k.since > firstVersion && bytes.HasPrefix(bytes.TrimLeft(data, `{"`), []byte(k.name+`"`)) {
			return k.name
		}
	}
	key, isWrite := bytes.CutPrefix(data, []byte(`{"`+nameKvWrite+`":{"key":`))
	if !isWrite {
		return ""
	}
	var room [256]byte
	for _, k := range laterKeys {
		whole := appendBytes(room[:0], []byte(k.prefix))
		if bytes.HasPrefix(key, whole) || bytes.HasPrefix(key, append(whole[:len(whole)-1], ',')) {
			return k.name
		}
	}
	return ""
}
