package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Status returns the status of the node that answers.
func (c *Client) Status(ctx context.Context) (s Status, err error) {
	err = c.get(ctx, "/v1/status", nil, &s)
	return s, err
}

// Nodes returns the state of all nodes as the answering node knows it, by ID.
func (c *Client) Nodes(ctx context.Context) ([]NodeInfo, error) {
	var a Nodes
	err := c.get(ctx, "/v1/nodes", nil, &a)
	return a.Nodes, err
}

// Probe asks one of the questions of a load balancer, such as ProbePrimary.
func (c *Client) Probe(ctx context.Context, name string) (p Probe, err error) {
	err = c.do(ctx, request{method: http.MethodGet, path: "/" + escape(name), probe: true}, &p)
	return p, err
}

// Events returns the journal of the node that answers, from the event after the
// given sequence number on, oldest first.
func (c *Client) Events(ctx context.Context, after uint64) ([]Event, error) {
	var a Events
	err := c.get(ctx, "/v1/events", url.Values{"follow": {"false"}, "after": {strconv.FormatUint(after, 10)}}, &a)
	return a.Events, err
}

// Failovers returns the latest failovers of the cluster, from the journals of all nodes that answer.
func (c *Client) Failovers(ctx context.Context) (a Failovers, err error) {
	err = c.get(ctx, "/v1/failovers", nil, &a)
	return a, err
}

// ReadOption changes how replicated state is read.
type ReadOption func(url.Values)

// Stale reads the node's own copy, without asking the leader. It works without a quorum.
func Stale() ReadOption { return func(q url.Values) { q.Set("stale", "true") } }

// Limit limits the number of entries that List returns, to at most MaxListLimit.
func Limit(n int) ReadOption { return func(q url.Values) { q.Set("limit", strconv.Itoa(n)) } }

// Reserved makes List and Watch include the keys that belong to the cluster itself.
func Reserved() ReadOption { return func(q url.Values) { q.Set("all", "true") } }

// From makes Watch begin with the updates of a revision. It waits for a revision in the future.
func From(revision uint64) ReadOption {
	return func(q url.Values) { q.Set("from", strconv.FormatUint(revision, 10)) }
}

// After makes Watch continue behind an update that was received earlier, perhaps by another process.
// Unlike From, it notices if the cluster has lost that update because its majority was lost.
func After(u Update) ReadOption { return func(q url.Values) { q.Set("after", u.Cursor) } }

// OfKind makes Watch return updates of another kind, such as KindSetting; "" means all kinds.
func OfKind(kind string) ReadOption { return func(q url.Values) { q.Set("kind", kind) } }

func readQuery(options []ReadOption) url.Values {
	q := url.Values{}
	for _, o := range options {
		o(q)
	}
	return q
}

// Get reads a key. If it does not exist, the error has CodeNotFound. Calls at the same time share
// requests.
func (c *Client) Get(ctx context.Context, key string, options ...ReadOption) (a KeyValue, err error) {
	if len(options) == 0 && key != "" && len(key) <= MaxKeyLen {
		return c.readKey(ctx, key)
	}
	err = c.get(ctx, "/v1/kv/"+escape(key), readQuery(options), &a)
	return a, err
}

// List reads the keys that begin with prefix, sorted as bytes.
func (c *Client) List(ctx context.Context, prefix string, options ...ReadOption) (a Entries, err error) {
	q := readQuery(options)
	q.Set("prefix", prefix)
	err = c.get(ctx, "/v1/kv", q, &a)
	return a, err
}

// WriteOption changes how a key is written.
type WriteOption func(*Write)

// IfRevision writes only if the key has this revision, or if it does not exist
// and revision is 0. Otherwise the error has CodeRevision.
func IfRevision(revision uint64) WriteOption { return func(w *Write) { w.IfRevision = &revision } }

// Put sets a key. Calls at the same time share requests.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...WriteOption) (Result, error) {
	return c.writeKey(ctx, write(false, options), key, value)
}

// Delete deletes a key.
func (c *Client) Delete(ctx context.Context, key string, options ...WriteOption) (Result, error) {
	return c.writeKey(ctx, write(true, options), key, nil)
}

func write(remove bool, options []WriteOption) Write {
	w := Write{Delete: remove}
	for _, o := range options {
		o(&w)
	}
	return w
}

// Setting reads one name of the replicated configuration. If it does not exist, the error
// has CodeNotFound.
func (c *Client) Setting(ctx context.Context, name string, options ...ReadOption) (a SettingValue, err error) {
	err = c.get(ctx, "/v1/config/"+escape(name), readQuery(options), &a)
	return a, err
}

// Settings reads the names of the replicated configuration that begin with prefix.
func (c *Client) Settings(ctx context.Context, prefix string, options ...ReadOption) (a Settings, err error) {
	q := readQuery(options)
	q.Set("prefix", prefix)
	err = c.get(ctx, "/v1/config", q, &a)
	return a, err
}

// SetSetting changes the replicated configuration.
func (c *Client) SetSetting(ctx context.Context, name, value string) (a Result, err error) {
	err = c.do(ctx, request{method: http.MethodPut, path: "/v1/config/" + escape(name), body: []byte(value)}, &a)
	return a, err
}

// DeleteSetting deletes a replicated setting. One that does not exist is no error.
func (c *Client) DeleteSetting(ctx context.Context, name string) (a Result, err error) {
	err = c.do(ctx, request{method: http.MethodDelete, path: "/v1/config/" + escape(name)}, &a)
	return a, err
}

// Shards reads the shard assignments.
func (c *Client) Shards(ctx context.Context, options ...ReadOption) (a Shards, err error) {
	err = c.get(ctx, "/v1/shards", readQuery(options), &a)
	return a, err
}

// AssignShard assigns a shard to a registered node.
func (c *Client) AssignShard(ctx context.Context, table uint64, shard uint32,
	node protocol.NodeID) (a Result, err error) {
	err = c.post(ctx, "/v1/shards/assign", ShardAssignment{TableID: &table, ShardID: &shard, NodeID: node}, &a)
	return a, err
}

// TransferShard moves a shard from one node to another.
func (c *Client) TransferShard(ctx context.Context, table uint64, shard uint32,
	from, to protocol.NodeID) (a Result, err error) {
	err = c.post(ctx, "/v1/shards/transfer", ShardTransfer{TableID: &table, ShardID: &shard, FromNode: from, ToNode: to},
		&a)
	return a, err
}

// AddNode registers a node and the address of its database.
func (c *Client) AddNode(ctx context.Context, node protocol.NodeID, address string) (a Result, err error) {
	err = c.post(ctx, "/v1/nodes", Member{NodeID: node, Address: address}, &a)
	return a, err
}

// RemoveNode removes a registered node and its shard assignments.
func (c *Client) RemoveNode(ctx context.Context, node protocol.NodeID) (a Result, err error) {
	err = c.do(ctx, request{method: http.MethodDelete, path: "/v1/nodes/" + node.String()}, &a)
	return a, err
}

// ReplaceNode makes a node that has lost its state directory a voter again. The node must run
// with an empty directory. The call returns when the cluster has accepted that; the node gets
// its vote when it has caught up.
func (c *Client) ReplaceNode(ctx context.Context, node protocol.NodeID, reason string) error {
	return c.ReplaceMember(ctx, Replace{Node: node, Reason: reason})
}

// ReplaceMember is ReplaceNode with all options.
func (c *Client) ReplaceMember(ctx context.Context, m Replace) error {
	return c.post(ctx, "/v1/replace", m, new(Rules))
}

// Switchover hands the primary role to another node, or to the best replica if
// to is protocol.NoNode. It returns the status of the node that answers when the
// old primary knows the new one; other nodes can be a moment behind.
func (c *Client) Switchover(ctx context.Context, to protocol.NodeID) (s Status, err error) {
	err = c.post(ctx, "/v1/switchover", Switchover{To: to}, &s)
	return s, err
}

// Rules returns the rules for failover.
func (c *Client) Rules(ctx context.Context) (r Rules, err error) {
	err = c.get(ctx, "/v1/pause", nil, &r)
	return r, err
}

// Pause stops automatic failover in the whole cluster, or, if node is not
// protocol.NoNode, keeps that node from becoming primary.
func (c *Client) Pause(ctx context.Context, node protocol.NodeID, reason string) (r Rules, err error) {
	err = c.post(ctx, "/v1/pause", Pause{Node: node, Reason: reason}, &r)
	return r, err
}

// Resume reverts Pause.
func (c *Client) Resume(ctx context.Context, node protocol.NodeID) (r Rules, err error) {
	q := url.Values{}
	if node != protocol.NoNode {
		q.Set("node", node.String())
	}
	err = c.do(ctx, request{method: http.MethodDelete, path: "/v1/pause", query: q}, &r)
	return r, err
}

// Timing returns the timing of the cluster.
func (c *Client) Timing(ctx context.Context) (t ClusterTiming, err error) {
	err = c.get(ctx, "/v1/timing", nil, &t)
	return t, err
}

// SetTiming pins the timing of the cluster. It returns when the change is committed. The
// nodes adopt it one after the other, and the primary hands over once.
func (c *Client) SetTiming(ctx context.Context, timing Timing, reason string) (t ClusterTiming, err error) {
	err = c.post(ctx, "/v1/timing", SetTiming{Timing: timing, Reason: reason}, &t)
	return t, err
}

// PermitFailover lets a node take over once although failover is paused, or
// although the node is too far behind. Data that the node does not have is lost.
func (c *Client) PermitFailover(ctx context.Context, to protocol.NodeID, reason string) (r Rules, err error) {
	err = c.post(ctx, "/v1/failover", PermitFailover{To: to, Reason: reason}, &r)
	return r, err
}

func (c *Client) get(ctx context.Context, path string, query url.Values, target any) error {
	return c.do(ctx, request{method: http.MethodGet, path: path, query: query}, target)
}

func (c *Client) post(ctx context.Context, path string, document, target any) error {
	body, err := json.Marshal(document)
	if err != nil {
		return err
	}
	return c.do(ctx, request{method: http.MethodPost, path: path, body: body}, target)
}

// escape encodes every byte of a name that could have a meaning in a path,
// slashes and dots included, so that no proxy turns the name into another.
func escape(name string) string {
	const hex = "0123456789ABCDEF"
	var b strings.Builder
	for i := range len(name) {
		c := name[i]
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '~' {
			b.WriteByte(c)
		} else {
			b.Write([]byte{'%', hex[c>>4], hex[c&15]})
		}
	}
	return b.String()
}
