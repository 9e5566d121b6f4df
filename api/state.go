package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Result is the result of a write.
type Result struct {
	Index   uint64  `json:"index"`             // revision of the write
	Changed bool    `json:"changed"`           // false if the state was as requested already
	Removed []Shard `json:"removed,omitempty"` // shard assignments that were removed together with a node
}

// Write is one of several writes in a request. What is not UTF-8 text is in the fields for base64.
type Write struct {
	Key         string  `json:"key,omitempty"`
	KeyBase64   []byte  `json:"key_base64,omitempty"`
	Value       string  `json:"value,omitempty"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
	Delete      bool    `json:"delete,omitempty"`
	IfRevision  *uint64 `json:"if_revision,omitempty"` // as for a single write; absent: whatever the revision is
}

// Writes asks for several writes. They happen in any order, and one can fail without the others.
type Writes struct {
	Writes []Write `json:"writes"`
}

// WriteResult is the result of one of several writes. Failure is nil if it succeeded.
type WriteResult struct {
	Result
	Failure *Error `json:"failure,omitempty"`
	Status  int    `json:"status"` // the HTTP status that the write alone would have had
}

// WriteResults has the results of Writes, in their order.
type WriteResults struct {
	Results []WriteResult `json:"results"`
}

// Freshness describes how current the result of a read is.
type Freshness struct {
	Stale bool   `json:"stale"`  // the read was not linearizable
	AgeMS int64  `json:"age_ms"` // the state has every write that was acknowledged longer ago than this; -1: unknown
	Index uint64 `json:"index"`  // revision of the last command that was applied
}

// Entry is a key and its value. In JSON, UTF-8 text is in "key" and "value", and other
// bytes are in "key_base64" and "value_base64".
type Entry struct {
	Key      []byte
	Value    []byte
	Revision uint64 // of the last change
}

// entryJSON is the JSON form of an Entry. Of each pair one is nil.
type entryJSON struct {
	Key         *string `json:"key,omitempty"`
	KeyBase64   *string `json:"key_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Revision    uint64  `json:"revision"`
}

func newEntryJSON(e Entry) entryJSON {
	j := entryJSON{Revision: e.Revision}
	j.Key, j.KeyBase64 = textOrBase64(e.Key)
	j.Value, j.ValueBase64 = textOrBase64(e.Value)
	return j
}

func textOrBase64(raw []byte) (text, encoded *string) {
	if utf8.Valid(raw) {
		return new(string(raw)), nil
	}
	return nil, new(base64.StdEncoding.EncodeToString(raw))
}

func (j entryJSON) entry() (e Entry, err error) {
	e.Revision = j.Revision
	if e.Key, err = bytesOf(j.Key, j.KeyBase64); err != nil {
		return Entry{}, fmt.Errorf("key_base64: %w", err)
	}
	if e.Value, err = bytesOf(j.Value, j.ValueBase64); err != nil {
		return Entry{}, fmt.Errorf("value_base64: %w", err)
	}
	return e, nil
}

func bytesOf(text, encoded *string) ([]byte, error) {
	switch {
	case text != nil:
		return []byte(*text), nil
	case encoded != nil:
		return base64.StdEncoding.DecodeString(*encoded)
	}
	return []byte{}, nil
}

// MarshalJSON implements json.Marshaler.
func (e Entry) MarshalJSON() ([]byte, error) { return marshal(newEntryJSON(e)) }

// marshal is json.Marshal without HTML escapes. The caller's encoder adds them if
// required.
func marshal(v any) ([]byte, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return buf.Bytes(), err
}

// UnmarshalJSON implements json.Unmarshaler.
func (e *Entry) UnmarshalJSON(raw []byte) error {
	var j entryJSON
	err := json.Unmarshal(raw, &j)
	if err == nil {
		*e, err = j.entry()
	}
	return err
}

// KeyValue is the answer to the read of one key.
type KeyValue struct {
	Entry
	Freshness
}

type keyValueJSON struct {
	entryJSON
	Freshness
}

// MarshalJSON implements json.Marshaler. Without it, Entry's would be used and
// Freshness would be missing.
func (a KeyValue) MarshalJSON() ([]byte, error) {
	return marshal(keyValueJSON{newEntryJSON(a.Entry), a.Freshness})
}

// UnmarshalJSON implements json.Unmarshaler.
func (a *KeyValue) UnmarshalJSON(raw []byte) error {
	var j keyValueJSON
	err := json.Unmarshal(raw, &j)
	if err == nil {
		a.Freshness = j.Freshness
		a.Entry, err = j.entry()
	}
	return err
}

// Entries is the answer that lists keys, sorted as bytes.
type Entries struct {
	Entries []Entry `json:"entries"`
	More    bool    `json:"more"` // the list was cut: continue it with AfterKey
	Freshness
}

// The kinds of an Update, with what Key and Value mean.
const (
	KindKey     = "key"     // a key of the key-value space
	KindSetting = "setting" // a name of the replicated configuration
	KindShard   = "shard"   // Key is TABLE/SHARD, and Value the ID of its node
	KindNode    = "node"    // Key is the ID of a node, and Value the address of its database
)

// Update is one change of the replicated state.
type Update struct {
	Kind    string
	Entry          // Revision is that of the change; several updates can have the same
	Deleted bool   // there is no Value
	Cursor  string // for After
}

type updateJSON struct {
	Kind string `json:"kind"`
	entryJSON
	Deleted bool   `json:"deleted,omitempty"`
	Cursor  string `json:"cursor"`
}

// MarshalJSON implements json.Marshaler.
func (u Update) MarshalJSON() ([]byte, error) {
	j := updateJSON{u.Kind, newEntryJSON(u.Entry), u.Deleted, u.Cursor}
	if u.Deleted {
		j.Value, j.ValueBase64 = nil, nil
	}
	return marshal(j)
}

// UnmarshalJSON implements json.Unmarshaler.
func (u *Update) UnmarshalJSON(raw []byte) error {
	var j updateJSON
	err := json.Unmarshal(raw, &j)
	if err == nil {
		u.Kind, u.Deleted, u.Cursor = j.Kind, j.Deleted, j.Cursor
		u.Entry, err = j.entry()
	}
	if u.Deleted {
		u.Value = nil
	}
	return err
}

// Watches asks for the updates of several watches in one stream. Each of them is the query string of
// GET /v1/watch. Each event begins with a line such as "watch: 3", the position of its watch in the list.
type Watches struct {
	Watches []string `json:"watches"`
}

// EventEnd is the type of the last event of a stream of updates. Its data is an Error.
const EventEnd = "end"

// Setting is one name and value of the replicated configuration.
type Setting struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// SettingValue is the answer to the read of one setting.
type SettingValue struct {
	Setting
	Freshness
}

// Settings is the answer that lists the replicated configuration.
type Settings struct {
	Settings []Setting `json:"settings"`
	More     bool      `json:"more"` // the list was cut: continue it with AfterKey
	Freshness
}

// Member registers a node and the address of its database.
type Member struct {
	NodeID  protocol.NodeID `json:"node_id"`
	Address string          `json:"address"`
}

// Shard is a shard of a table and the node it is assigned to.
type Shard struct {
	TableID uint64          `json:"table_id"`
	ShardID uint32          `json:"shard_id"`
	NodeID  protocol.NodeID `json:"node_id"`
}

// Shards is the answer that lists the shard assignments.
type Shards struct {
	Shards []Shard `json:"shards"`
	Freshness
}

// ShardAssignment assigns a shard to a node. All fields are required: 0 is a
// valid table and a valid shard, so their absence is nil.
type ShardAssignment struct {
	TableID *uint64         `json:"table_id"`
	ShardID *uint32         `json:"shard_id"`
	NodeID  protocol.NodeID `json:"node_id"`
}

// ShardTransfer moves a shard from one node to another. All fields are
// required, as in ShardAssignment.
type ShardTransfer struct {
	TableID  *uint64         `json:"table_id"`
	ShardID  *uint32         `json:"shard_id"`
	FromNode protocol.NodeID `json:"from_node"`
	ToNode   protocol.NodeID `json:"to_node"`
}

// Mark records who set a rule, when, and why.
type Mark struct {
	At     time.Time       `json:"at"`           // clock of the node that was asked
	Node   protocol.NodeID `json:"node"`         // the node that was asked
	By     string          `json:"by,omitempty"` // the name of the API token
	Reason string          `json:"reason,omitempty"`
}

// NodeMark is a rule about one node.
type NodeMark struct {
	NodeID protocol.NodeID `json:"node_id"`
	Mark
}

// Permit lets one node become primary although failover is paused, or although
// the node is too far behind or may lack acknowledged writes. It is valid for the next promotion only.
type Permit struct {
	NodeID protocol.NodeID `json:"node_id"`
	After  protocol.Epoch  `json:"after"` // the epoch that the promotion must directly follow
	// Position is that of the node when the permit was given. Only writes after it may be lost.
	Position protocol.Position `json:"position,omitzero"`
	Expires  time.Time         `json:"expires,omitzero"` // zero: only the next promotion ends it
	Mark
}

// WriteSet replaces the write quorum while too few voters with data answer.
type WriteSet struct {
	Nodes    []protocol.NodeID `json:"nodes"`    // all of them must have a write
	Complete []protocol.NodeID `json:"complete"` // those that have every acknowledged write, and may be primary
	Mark
}

// Rules are the rules for failover. Operators set them, except for WriteSet.
type Rules struct {
	Pause       *Mark      `json:"pause"`       // null: failover is not paused
	Maintenance []NodeMark `json:"maintenance"` // by node: may not become primary
	Witnesses   []NodeMark `json:"witnesses"`   // by node: voters without data
	Permit      *Permit    `json:"permit"`      // the latest one, used or not; null: there never was one
	WriteSet    *WriteSet  `json:"write_set,omitempty"`
}

// Pause pauses automatic failover, or puts one node into maintenance.
type Pause struct {
	Node   protocol.NodeID `json:"node"` // absent or 0: the whole cluster
	Reason string          `json:"reason"`
}

// Replace asks to make a node that has lost its state directory a voter again.
type Replace struct {
	Node   protocol.NodeID `json:"node"`
	Reason string          `json:"reason"`
	// AcceptRisk is as in AddMember. It also permits a replacement while there is no primary.
	AcceptRisk bool `json:"accept_risk,omitempty"`
}

// SetTiming changes the timing of the cluster. An interval or election timeout of 0 is derived
// from the health check timeout.
type SetTiming struct {
	Timing
	Reason string `json:"reason"`
}

// PermitFailover asks for a Permit.
type PermitFailover struct {
	To     protocol.NodeID `json:"to"`
	Reason string          `json:"reason"`
}
