package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
)

// watchParams lists the parameters of a watch.
const watchParams = "kind prefix all from after/cursor"

// maxWatchAge is how long a node serves watchers without news from a leader. Then they should continue
// on another node.
const maxWatchAge = 10 * time.Second

// watch streams the updates of the replicated state: from the revision in ?from=, after the cursor in
// ?after= or Last-Event-ID, or from now on.
//
// The ID of an event is the cursor behind it. An event without data has only the ID: it is sent when
// nothing else was for a while, and when many other updates have passed. So a client can always resume
// from a recent place, and both ends notice a broken connection.
func (s *service) watch(w http.ResponseWriter, r *request) error {
	filter, after, err := parseWatch(r.URL.RawQuery, r.Header.Get("Last-Event-ID"))
	if err != nil {
		return err
	}
	hide, err := hidesFromWatch(r, filter)
	if err != nil {
		return err
	}
	leave, err := s.beginWatches(r, 1)
	if err != nil {
		return err
	}
	defer leave()
	watcher, err := s.backend.Watch(filter, after)
	if err != nil {
		return err
	}
	s.updates(newEventWriter(w), "", r, watcher, hide)
	return nil
}

// watches streams the updates of several watches. Each event begins with the position of its watch in the
// request. A watch can end without the others.
func (s *service) watches(w http.ResponseWriter, r *request) error {
	var body api.Watches
	if err := r.decode(&body); err != nil {
		return err
	}
	if n := len(body.Watches); n == 0 || n > api.MaxWatchesTogether {
		return badRequest("%d watches in a request: want 1 to %d", n, api.MaxWatchesTogether)
	}
	filters, places := make([]fsm.Filter, len(body.Watches)), make([]fsm.Cursor, len(body.Watches))
	hide := make([]bool, len(body.Watches))
	for i, query := range body.Watches {
		var err error
		if filters[i], places[i], err = parseWatch(query, ""); err != nil {
			return err
		}
		if hide[i], err = hidesFromWatch(r, filters[i]); err != nil {
			return err
		}
	}
	leave, err := s.beginWatches(r, len(filters))
	if err != nil {
		return err
	}
	defer leave()
	out := newJointEvents()
	var all sync.WaitGroup
	for i := range filters {
		all.Go(func() {
			defer func() {
				if p := recover(); p != nil {
					out.end(s.panicked(r.Request, p))
				}
			}()
			mark := fmt.Sprintf("watch: %d\n", i)
			watcher, err := s.backend.Watch(filters[i], places[i])
			if err != nil {
				_ = out.raw(mark + s.lastEvent(err))
				return
			}
			s.updates(out, mark, r, watcher, hide[i])
		})
	}
	go func() {
		all.Wait()
		out.end(errNoMore)
	}()
	out.copy(newEventWriter(w))
	all.Wait()
	return nil
}

// hidesFromWatch is hidesDatabase for a watch.
func hidesFromWatch(r *request, filter fsm.Filter) (bool, error) {
	if filter.Kind != "" && filter.Kind != fsm.KindSetting {
		return false, nil
	}
	return hidesDatabase(r, filter.Prefix)
}

// beginWatches returns an error if this node cannot serve n more watches. leave ends them.
func (s *service) beginWatches(r *request, n int) (leave func(), err error) {
	if err := s.upToDate(r.Context()); err != nil {
		return nil, err
	}
	return s.enterWatches(r, n)
}

// enterWatches takes the places of n watches until leave is called.
func (s *service) enterWatches(r *request, n int) (leave func(), err error) {
	var entered []func()
	leave = func() {
		for _, f := range entered {
			f()
		}
	}
	for range n {
		f, ok := s.watching.enter(caller(r.Request))
		if !ok {
			leave()
			return nil, api.Errorf(http.StatusServiceUnavailable, api.CodeBusy,
				"the limit of %d open watches is reached: ask another node, or close one", MaxWatches)
		}
		entered = append(entered, f)
	}
	return leave, nil
}

// parseWatch reads the query string of a watch. last is the ID of the last event that the client has
// received, "" if it has none.
func parseWatch(text, last string) (filter fsm.Filter, after fsm.Cursor, err error) {
	q, err := parseQuery(text, paramNames(watchParams)...)
	if err != nil {
		return filter, after, err
	}
	filter = fsm.Filter{Kind: q.query.Get("kind"), Prefix: q.query.Get("prefix")}
	if filter.Reserved, err = q.flag("all", false); err != nil {
		return filter, after, err
	}
	kinds := []string{"", fsm.KindKey, fsm.KindSetting, fsm.KindShard, fsm.KindNode}
	if !slices.Contains(kinds, filter.Kind) {
		return filter, after, badRequest("kind %q: want key, setting, shard or node, or none for all", filter.Kind)
	}
	if len(filter.Prefix) > api.MaxKeyLen {
		return filter, after, badRequest("the prefix has %d bytes: at most %d are allowed", len(filter.Prefix), api.MaxKeyLen)
	}
	from, cursor := q.query.Get("from"), q.query.Get("after")
	if last != "" {
		from, cursor = "", last
	}
	switch {
	case from != "" && cursor != "":
		return filter, after, badRequest("give either from or after")
	case cursor != "":
		if after, err = fsm.ParseCursor(cursor); err != nil {
			return filter, after, badRequest("%v", err)
		}
	case from != "":
		revision, err := strconv.ParseUint(from, 10, 64)
		if err != nil || revision == 0 {
			return filter, after, badRequest("from %q: want a revision, 1 or higher", from)
		}
		after = fsm.From(revision)
	}
	return filter, after, nil
}

// upToDate returns an error if this node has not heard from a leader for long.
func (s *service) upToDate(ctx context.Context) error {
	now, err := s.backend.Read(ctx, fsm.Stale, func(*fsm.State) {})
	if err != nil {
		return err
	}
	if age := time.Duration(now.AgeMS) * time.Millisecond; now.AgeMS < 0 || age > maxWatchAge {
		return api.Errorf(http.StatusServiceUnavailable, api.CodeNotLeader,
			"this node does not hear from a leader, so it has no updates: watch on another node")
	}
	return nil
}

// updates writes events until the client has gone or the watcher ends. The last event then has the
// reason. Each event begins with mark. With hide, it leaves out the settings of the database.
func (s *service) updates(out events, mark string, r *request, watcher *fsm.Watcher, hide bool) {
	err := out.raw(fmt.Sprintf("%sretry: 1000\nid: %s\n\n", mark, watcher.Cursor()))
	for err == nil && r.Method != http.MethodHead {
		beat, cancel := context.WithTimeout(r.Context(), s.heartbeat)
		err = copyUpdates(beat, out, mark, watcher, hide)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			err = s.upToDate(r.Context())
		}
		if err == nil {
			err = out.raw(fmt.Sprintf("%sid: %s\n\n", mark, watcher.Cursor()))
		}
	}
	if err != nil && r.Context().Err() == nil {
		_ = out.raw(mark + s.lastEvent(err))
	}
}

// copyUpdates writes events until ctx ends. It never returns nil.
func copyUpdates(ctx context.Context, out events, mark string, watcher *fsm.Watcher, hide bool) error {
	var text bytes.Buffer
	for {
		updates, err := watcher.Next(ctx)
		updates = slices.DeleteFunc(updates, func(u fsm.Update) bool {
			return hide && u.Kind == fsm.KindSetting && ofDatabase(string(u.Key))
		})
		for i := 0; i < len(updates) && err == nil; i++ {
			text.WriteString(mark)
			err = writeUpdate(&text, updates[i])
		}
		if len(updates) == 0 {
			fmt.Fprintf(&text, "%sid: %s\n\n", mark, watcher.Cursor())
		}
		if err == nil {
			err = out.raw(text.String())
		}
		if err != nil {
			return err
		}
		text.Reset()
	}
}

// lastEvent returns the event that says why a watch ends.
func (s *service) lastEvent(err error) string {
	answer := classify(err)
	s.log.Debug("a watch has ended", "code", answer.Code, "error", err)
	reason, _ := json.Marshal(answer) // it has only text and numbers
	return fmt.Sprintf("event: %s\ndata: %s\n\n", api.EventEnd, reason)
}

func writeUpdate(text *bytes.Buffer, u fsm.Update) error {
	defer takeTurn(len(u.Value))()
	update := api.Update{Kind: u.Kind, Entry: api.Entry(u.Entry), Deleted: u.Deleted, Cursor: u.Cursor.String()}
	document, err := update.MarshalJSON()
	if err != nil {
		return err
	}
	text.WriteString("id: ")
	text.WriteString(update.Cursor)
	text.WriteString("\ndata: ")
	text.Write(document) // it ends with a line break
	text.WriteByte('\n')
	return nil
}
