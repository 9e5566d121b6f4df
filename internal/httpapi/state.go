package httpapi

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// propose commits c and answers with the result.
func (s *service) propose(w http.ResponseWriter, r *http.Request, q request, c command.Command) error {
	return s.commit(w, r, q, func(ctx context.Context) (fsm.Result, error) { return s.backend.Propose(ctx, c) })
}

// proposal commits a command.
type proposal func(context.Context) (fsm.Result, error)

func (s *service) commit(w http.ResponseWriter, r *http.Request, q request, propose proposal) error {
	ctx, cancel := q.context(r)
	defer cancel()
	result, err := outcome(ctx, propose)
	if err != nil {
		return err
	}
	s.markForwarded(w)
	return writeJSON(w, http.StatusOK, result)
}

// markForwarded tells clients that writes take less at another node.
func (s *service) markForwarded(w http.ResponseWriter) {
	if !s.backend.Leads() {
		w.Header().Set(api.ForwardedHeader, "true")
	}
}

// outcome calls propose and returns the result as the API describes it.
func outcome(ctx context.Context, propose proposal) (api.Result, error) {
	result, err := propose(ctx)
	if err == nil {
		err = result.Err()
	}
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, failover.ErrNoQuorum) {
		err = errors.Join(failover.ErrOutcomeUnknown, err)
	}
	if err != nil {
		return api.Result{}, err
	}
	return api.Result{Index: result.Index, Changed: result.Changed, Removed: shardsOf(result.Removed)}, nil
}

// read calls f with the replicated state, as fresh as the request wants it.
func (s *service) read(r *http.Request, q request, f func(*fsm.State)) (api.Freshness, error) {
	ctx, cancel := q.context(r)
	defer cancel()
	freshness, err := s.backend.Read(ctx, q.consistency, f)
	return api.Freshness(freshness), err
}

func (s *service) kvGet(w http.ResponseWriter, r *http.Request, key string) error {
	q, err := parse(r, "stale")
	if err != nil {
		return err
	}
	var answer api.KeyValue
	found := false
	answer.Freshness, err = s.read(r, q, func(state *fsm.State) {
		var entry fsm.Entry
		entry, found = state.KVGet([]byte(key))
		answer.Entry = api.Entry(entry)
	})
	if err != nil {
		return err
	}
	if !found {
		return api.NoKey(key)
	}
	return writeJSON(w, http.StatusOK, answer)
}

func (s *service) kvPut(w http.ResponseWriter, r *http.Request, key string) error {
	q, revision, err := parseWrite(r)
	if err != nil {
		return err
	}
	if err := refuseReserved(key); err != nil {
		return err
	}
	value, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	return s.kvWrite(w, r, q, command.KvWrite{Key: []byte(key), Value: value}, revision)
}

func (s *service) kvDelete(w http.ResponseWriter, r *http.Request, key string) error {
	q, revision, err := parseWrite(r)
	if err != nil {
		return err
	}
	if err := refuseReserved(key); err != nil {
		return err
	}
	return s.kvWrite(w, r, q, command.KvWrite{Key: []byte(key), Delete: true}, revision)
}

// paramKey is one of several keys to read.
const paramKey = "key"

// paramRevision is the revision that a key must have to be written.
const paramRevision = "if_revision"

// parseWrite is parse for the write of a key. revision is nil if the write does
// not depend on the revision of the key.
func parseWrite(r *http.Request) (q request, revision *uint64, err error) {
	if q, err = parse(r, paramRevision); err != nil || !q.query.Has(paramRevision) {
		return q, nil, err
	}
	text := q.query.Get(paramRevision)
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return q, nil, badRequest("%s %q: want the revision that reads return, or 0 for a key that must not exist",
			paramRevision, text)
	}
	return q, &n, nil
}

// kvWrite commits the write of a key. If revision is not nil, the key must have it.
func (s *service) kvWrite(w http.ResponseWriter, r *http.Request, q request, c command.KvWrite,
	revision *uint64) error {
	return s.commit(w, r, q, s.write(c, revision))
}

func (s *service) write(c command.KvWrite, revision *uint64) proposal {
	return func(ctx context.Context) (fsm.Result, error) {
		if revision == nil {
			return s.backend.Propose(ctx, c)
		}
		return s.backend.ProposeIf(ctx, c, *revision)
	}
}

// kvWrites commits several writes at the same time. A request costs more than a write.
func (s *service) kvWrites(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	var body api.Writes
	if err := readJSON(r, &body); err != nil {
		return err
	}
	if n := len(body.Writes); n == 0 || n > api.MaxTogether {
		return badRequest("%d writes in a request: want 1 to %d", n, api.MaxTogether)
	}
	ctx, cancel := q.context(r)
	defer cancel()
	waits := make([]func() (fsm.Result, error), len(body.Writes))
	for i, write := range body.Writes {
		if c, err := commandOf(write); err != nil {
			waits[i] = func() (fsm.Result, error) { return fsm.Result{}, err }
		} else {
			waits[i] = s.backend.Submit(ctx, c, write.IfRevision)
		}
	}
	results := make([]api.WriteResult, len(waits))
	for i, wait := range waits {
		results[i].Status = http.StatusOK
		results[i].Result, err = outcome(ctx, func(context.Context) (fsm.Result, error) { return wait() })
		if err != nil {
			results[i].Failure = classify(err)
			results[i].Status = results[i].Failure.Status
		}
	}
	s.markForwarded(w)
	return writeJSON(w, http.StatusOK, api.WriteResults{Results: results})
}

// commandOf returns the command for one of several writes.
func commandOf(w api.Write) (command.KvWrite, error) {
	c := command.KvWrite{Key: w.KeyBase64, Value: w.ValueBase64, Delete: w.Delete}
	if w.Key != "" {
		c.Key = []byte(w.Key)
	}
	if w.Value != "" {
		c.Value = []byte(w.Value)
	}
	switch {
	case w.Key != "" && w.KeyBase64 != nil || w.Value != "" && w.ValueBase64 != nil:
		return c, badRequest("a key or a value is given both as text and as base64: give it once")
	case w.Delete && len(c.Value) > 0:
		return c, badRequest("the write of key %q both deletes it and gives it a value", c.Key)
	}
	if err := checkName("key", string(c.Key)); err != nil {
		return c, err
	}
	return c, refuseReserved(string(c.Key))
}

// refuseReserved rejects writes of keys that belong to the cluster itself. The
// leader would reject them too, but later.
func refuseReserved(key string) error {
	if strings.HasPrefix(key, fsm.ReservedPrefix) {
		return api.Errorf(http.StatusConflict, api.CodeRefused,
			"keys under %q belong to the cluster itself: choose another key", fsm.ReservedPrefix)
	}
	return nil
}

func (s *service) kvList(w http.ResponseWriter, r *http.Request) error {
	if r.URL.Query().Has(paramKey) {
		return s.kvKeys(w, r)
	}
	q, err := parse(r, "prefix", "limit", "stale", "all", "after")
	if err != nil {
		return err
	}
	all, err := q.flag("all", false)
	if err != nil {
		return err
	}
	prefix := q.query.Get("prefix")
	// A prefix below the reserved one asks for the cluster's own keys.
	all = all || strings.HasPrefix(prefix, fsm.ReservedPrefix)
	limit := api.DefaultListLimit
	if text := q.query.Get("limit"); text != "" {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > api.MaxListLimit {
			return badRequest("limit %q: want a number from 1 to %d", text, api.MaxListLimit)
		}
	}
	var list entryList
	freshness, err := s.read(r, q, func(state *fsm.State) {
		state.KVScanFrom([]byte(prefix), q.firstKey(), func(key string, entry func() fsm.Entry) bool {
			if !all && strings.HasPrefix(key, fsm.ReservedPrefix) {
				return true
			}
			if list.more = len(list.entries) == limit; list.more {
				return false
			}
			return list.add(entry())
		})
	})
	if err != nil {
		return err
	}
	return list.write(w, freshness)
}

// firstKey returns the lowest key that a list may have: the one behind ?after=.
func (q request) firstKey() string {
	if !q.query.Has("after") {
		return ""
	}
	return q.query.Get("after") + "\x00"
}

// kvKeys answers with several single keys. Those that do not exist are missing.
func (s *service) kvKeys(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r, paramKey, "stale")
	if err != nil {
		return err
	}
	keys := q.query[paramKey]
	if len(keys) > api.MaxTogether {
		return badRequest("%d keys in a request: want at most %d", len(keys), api.MaxTogether)
	}
	var list entryList
	freshness, err := s.read(r, q, func(state *fsm.State) {
		for _, key := range keys {
			if entry, found := state.KVGet([]byte(key)); found && !list.add(entry) {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	return list.write(w, freshness)
}

// entryList collects entries up to api.MaxListBytes.
type entryList struct {
	entries []api.Entry
	size    int
	more    bool // there was no room for all
}

// add reports whether there was room.
func (l *entryList) add(e fsm.Entry) bool {
	l.size += jsonLen(e.Key) + jsonLen(e.Value)
	if l.more = l.size > api.MaxListBytes && len(l.entries) > 0; l.more {
		return false
	}
	l.entries = append(l.entries, api.Entry(e))
	return true
}

func (l *entryList) write(w http.ResponseWriter, f api.Freshness) error {
	return writeList(w, api.Entries{Entries: []api.Entry{}, More: l.more, Freshness: f}, l.entries)
}

// jsonLen returns at least the length of text in the JSON of an api.Entry, without quotes.
func jsonLen(text []byte) int {
	if !utf8.Valid(text) {
		return base64.StdEncoding.EncodedLen(len(text))
	}
	n := len(text)
	for _, b := range text {
		switch {
		case b < ' ':
			n += len(`\u0000`) - 1
		case b == '"' || b == '\\':
			n++
		case b == 0xe2: // may begin U+2028 or U+2029, which are escaped
			n += len(`\u2028`) - 3
		}
	}
	return n
}

func (s *service) configList(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r, "prefix", "stale", "after")
	if err != nil {
		return err
	}
	answer := api.Settings{Settings: []api.Setting{}} // in JSON an empty list, not null
	answer.Freshness, err = s.read(r, q, func(state *fsm.State) {
		size, first := 0, q.firstKey()
		for _, setting := range state.Settings() {
			if setting.Key < first || !strings.HasPrefix(setting.Key, q.query.Get("prefix")) {
				continue
			}
			size += jsonLen([]byte(setting.Key)) + jsonLen([]byte(setting.Value))
			if answer.More = size > api.MaxListBytes && len(answer.Settings) > 0; answer.More {
				return
			}
			answer.Settings = append(answer.Settings, api.Setting(setting))
		}
	})
	if err != nil {
		return err
	}
	settings := answer.Settings
	answer.Settings = []api.Setting{}
	return writeList(w, answer, settings)
}

func (s *service) configGet(w http.ResponseWriter, r *http.Request, name string) error {
	q, err := parse(r, "stale")
	if err != nil {
		return err
	}
	answer := api.SettingValue{Setting: api.Setting{Key: name}}
	found := false
	answer.Freshness, err = s.read(r, q, func(state *fsm.State) {
		answer.Value, found = state.Config(answer.Key)
	})
	if err != nil {
		return err
	}
	if !found {
		return api.Errorf(http.StatusNotFound, api.CodeNotFound, "setting %q does not exist", answer.Key)
	}
	return writeJSON(w, http.StatusOK, answer)
}

func (s *service) configPut(w http.ResponseWriter, r *http.Request, name string) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	value, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	if !utf8.ValidString(name) || !utf8.Valid(value) {
		return badRequest("name and value of a setting must be UTF-8")
	}
	return s.propose(w, r, q, command.UpdateConfig{Key: name, Value: string(value)})
}

func (s *service) configDelete(w http.ResponseWriter, r *http.Request, name string) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	return s.propose(w, r, q, command.DeleteSetting(name))
}

func (s *service) nodeAdd(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	var body api.Member
	if err := readJSON(r, &body); err != nil {
		return err
	}
	if body.NodeID == protocol.NoNode || body.Address == "" {
		return badRequest(`want {"node_id": 4, "address": "host:port"}`)
	}
	if len(body.Address) > protocol.MaxAddrLen {
		return badRequest("the address has %d bytes: at most %d are allowed", len(body.Address), protocol.MaxAddrLen)
	}
	return s.propose(w, r, q, command.AddNode{NodeID: body.NodeID, Address: body.Address})
}

func (s *service) nodeRemove(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	id, err := protocol.ParseNodeID(r.PathValue("id"))
	if err != nil {
		return badRequest("%v", err)
	}
	return s.propose(w, r, q, command.RemoveNode{NodeID: id})
}

func (s *service) shards(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r, "stale")
	if err != nil {
		return err
	}
	var answer api.Shards
	answer.Freshness, err = s.read(r, q, func(state *fsm.State) { answer.Shards = shardsOf(state.Shards()) })
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, answer)
}

func (s *service) shardAssign(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	var body api.ShardAssignment
	if err := readJSON(r, &body); err != nil {
		return err
	}
	if body.TableID == nil || body.ShardID == nil || body.NodeID == protocol.NoNode {
		return badRequest(`want {"table_id": 1, "shard_id": 0, "node_id": 2}`)
	}
	return s.propose(w, r, q, command.AssignShard{TableID: *body.TableID, ShardID: *body.ShardID, NodeID: body.NodeID})
}

func (s *service) shardTransfer(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	var body api.ShardTransfer
	if err := readJSON(r, &body); err != nil {
		return err
	}
	if body.TableID == nil || body.ShardID == nil || body.FromNode == protocol.NoNode || body.ToNode == protocol.NoNode {
		return badRequest(`want {"table_id": 1, "shard_id": 0, "from_node": 2, "to_node": 3}`)
	}
	return s.propose(w, r, q, command.TransferShard{
		TableID: *body.TableID, ShardID: *body.ShardID, FromNode: body.FromNode, ToNode: body.ToNode,
	})
}

// shardsOf converts shards. The result is never nil, which would be null in JSON.
func shardsOf(shards []fsm.Shard) []api.Shard {
	list := make([]api.Shard, len(shards))
	for i, s := range shards {
		list[i] = api.Shard(s)
	}
	return list
}
