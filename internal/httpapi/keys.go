package httpapi

import (
	"context"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
)

// keyRoutes declares the routes of keys and watches.
func (s *service) keyRoutes() []route {
	return []route{
		{pattern: "PUT /v1/kv/{key}", id: "putKey", need: ScopeAdmin, local: anyUser,
			params: "if_revision dry_run", traits: unrecorded,
			summary: "Set a key to the body", example: "hello", handler: answers(s.kvWrite).withBody(asBytes)},
		{pattern: "GET /v1/kv/{key}", id: "getKey", need: ScopeRead, local: anyUser,
			params: "stale", summary: "Read a key",
			handler: answers(s.kvGet)},
		{pattern: "DELETE /v1/kv/{key}", id: "deleteKey", need: ScopeAdmin, local: anyUser,
			params: "if_revision dry_run", traits: unrecorded,
			summary: "Delete a key", handler: answers(s.kvWrite)},
		{pattern: "GET /v1/kv", id: "listKeys", need: ScopeRead, local: anyUser,
			params:  "prefix limit after/key all stale key",
			summary: "List keys, or read several", handler: writes(api.Entries{}, s.kvList)},
		{pattern: "POST /v1/kv", id: "writeKeys", need: ScopeAdmin, local: anyUser, traits: unrecorded,
			params:  "dry_run",
			summary: "Write several keys, each by itself",
			example: `{"writes": [{"key": "a", "value": "1"}, {"key": "b", "delete": true, "if_revision": 7}]}`,
			handler: accepts(s.kvWrites)},
		{pattern: "GET /v1/watch", id: "watch", need: ScopeRead, local: anyUserButDatabase,
			params: watchParams, traits: unlimited,
			summary: "A stream of Update", handler: writes(asEvents, s.watch)},
		{pattern: "POST /v1/watch", id: "watchSeveral", need: ScopeRead, local: anyUserButDatabase, traits: unlimited,
			summary: "Several watches in one stream", example: `{"watches": ["prefix=app/", "kind=shard"]}`,
			handler: writes(asEvents, s.watches).withBody(api.Watches{})},
	}
}

func (s *service) kvGet(ctx context.Context, r *request) (answer api.KeyValue, err error) {
	found := false
	answer.Freshness, err = s.read(ctx, r, func(state *fsm.State) {
		var entry fsm.Entry
		entry, found = state.KVGet([]byte(r.name))
		answer.Entry = api.Entry(entry)
	})
	if err == nil && !found {
		err = api.NoKey(r.name)
	}
	return answer, err
}

// paramKey is one of several keys to read.
const paramKey = "key"

// paramRevision is the revision that a key must have to be written.
const paramRevision = "if_revision"

// kvWrite sets or deletes a key.
func (s *service) kvWrite(ctx context.Context, r *request) (api.Result, error) {
	if err := refuseReserved(r.name); err != nil {
		return api.Result{}, err
	}
	write := command.KvWrite{Key: []byte(r.name), Delete: r.Method == http.MethodDelete}
	if !write.Delete {
		write.Value = r.body
	}
	if !r.query.Has(paramRevision) {
		return s.propose(ctx, write)
	}
	revision, err := strconv.ParseUint(r.query.Get(paramRevision), 10, 64)
	if err != nil {
		return api.Result{}, badRequest("%s %q: want the revision that reads return, or 0 for a key that must not exist",
			paramRevision, r.query.Get(paramRevision))
	}
	return outcome(s.backend.ProposeIf(ctx, write, revision))
}

// kvWrites commits several writes at the same time. A request costs more than a write.
func (s *service) kvWrites(ctx context.Context, body api.Writes) (_ api.WriteResults, err error) {
	if n := len(body.Writes); n == 0 || n > api.MaxTogether {
		return api.WriteResults{}, badRequest("%d writes in a request: want 1 to %d", n, api.MaxTogether)
	}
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
		results[i].Result, err = outcome(wait())
		if err != nil {
			results[i].Failure = classify(err)
			results[i].Status = results[i].Failure.Status
		}
	}
	return api.WriteResults{Results: results}, nil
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

func (s *service) kvList(w http.ResponseWriter, r *request) error {
	if r.query.Has(paramKey) {
		return s.kvKeys(w, r)
	}
	all, err := r.flag("all", false)
	if err != nil {
		return err
	}
	prefix := r.query.Get("prefix")
	// A prefix below the reserved one asks for the cluster's own keys.
	all = all || strings.HasPrefix(prefix, fsm.ReservedPrefix)
	limit := api.DefaultListLimit
	if text := r.query.Get("limit"); text != "" {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > api.MaxListLimit {
			return badRequest("limit %q: want a number from 1 to %d", text, api.MaxListLimit)
		}
	}
	var list entryList
	freshness, err := s.readFor(r, func(state *fsm.State) {
		state.KVScanFrom([]byte(prefix), r.firstKey(), func(key string, entry func() fsm.Entry) bool {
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
func (r *request) firstKey() string {
	if !r.query.Has("after") {
		return ""
	}
	return r.query.Get("after") + "\x00"
}

// kvKeys answers with several single keys. Those that do not exist are missing.
func (s *service) kvKeys(w http.ResponseWriter, r *request) error {
	if _, err := parseQuery(r.URL.RawQuery, paramKey, "stale"); err != nil {
		return err
	}
	keys := r.query[paramKey]
	if len(keys) > api.MaxTogether {
		return badRequest("%d keys in a request: want at most %d", len(keys), api.MaxTogether)
	}
	var list entryList
	freshness, err := s.readFor(r, func(state *fsm.State) {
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
	return writeList(w, api.Entries{Entries: []api.Entry{}, More: l.more, Freshness: f}, l.entries, l.size)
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
