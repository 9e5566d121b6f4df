package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// TestWatch breaks all connections again and again: the client continues on another node, without a gap
// and without a repetition.
func TestWatch(t *testing.T) {
	n := fakenode.New() // behind three addresses
	cfg := api.Config{Addresses: []string{nowhere(t)}}
	var servers []*httptest.Server
	for range 2 {
		server := httptest.NewServer(handler(n))
		t.Cleanup(server.Close)
		servers, cfg.Addresses = append(servers, server), append(cfg.Addresses, server.URL)
	}
	c := newClient(t, cfg)
	c.SetStreamTimes(20*time.Second, time.Millisecond)
	const writes = 200
	go func() {
		for i := range writes {
			for _, key := range []string{"a/", "b/"} {
				_, _ = n.Propose(context.Background(), command.KvWrite{Key: []byte(key), Value: fmt.Append(nil, i)})
			}
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	next := 0
	var last api.Update
	for update, err := range c.Watch(ctx, "a/", api.From(1)) {
		if err != nil {
			t.Fatal(err)
		}
		if string(update.Value) != fmt.Sprint(next) || string(update.Key) != "a/" ||
			update.Revision != uint64(2*next+1) {
			t.Fatalf("update %+v, want value %d", update, next)
		}
		if next++; next%50 == 0 {
			for _, s := range servers {
				s.CloseClientConnections()
			}
		}
		if last = update; next == writes {
			break
		}
	}
	if next != writes {
		t.Fatalf("%d updates", next)
	}
	if _, err := n.Propose(ctx, command.UpdateConfig{Key: "s", Value: "v"}); err != nil {
		t.Fatal(err)
	}
	for update, err := range c.Watch(ctx, "", api.After(last), api.OfKind("")) { // another program continues
		if err != nil || update.Revision < last.Revision || update.Revision == last.Revision+1 && string(update.Key) != "b/" {
			t.Fatalf("%+v, %v", update, err)
		}
		if update.Kind == api.KindSetting {
			break
		}
	}
}

// TestWatchTogether checks that watches that begin at the same time share streams, also after a failure, and
// that each of them still receives its own updates once. One of them is slow, and does not delay the others.
//
//test:long
func TestWatchTogether(t *testing.T) {
	const watchers, writes = 100, 200 // more writes than a slow watch may be behind
	n := fakenode.New()
	var streams atomic.Int64
	var cfg api.Config
	var servers []*httptest.Server
	for range 2 {
		h := handler(n)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			streams.Add(1)
			h.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		servers, cfg.Addresses = append(servers, server), append(cfg.Addresses, server.URL)
	}
	c := newClient(t, cfg)
	c.SetStreamTimes(20*time.Second, time.Millisecond)
	key := func(watcher int) string { return fmt.Sprintf("%d/", watcher) }
	put := func(watcher, value int) {
		_, _ = n.Propose(context.Background(), command.KvWrite{Key: []byte(key(watcher)), Value: fmt.Append(nil, value)})
	}
	for watcher := range watchers {
		put(watcher, 0)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var begun, others, all sync.WaitGroup
	begun.Add(watchers)
	others.Add(watchers - 1)
	for watcher := range watchers {
		all.Go(func() {
			next := 0
			for update, err := range c.Watch(ctx, key(watcher), api.From(1)) {
				if errors.Is(err, api.ErrStreamEnded) {
					continue // both servers had closed its connections
				}
				if err != nil || string(update.Value) != fmt.Sprint(next) || string(update.Key) != key(watcher) {
					t.Errorf("watcher %d: %+v, %v, want value %d", watcher, update, err, next)
				}
				if next == 0 {
					begun.Done()
					if watcher == 0 {
						others.Wait()
					}
				}
				if next++; next == writes {
					break
				}
			}
			if watcher > 0 {
				others.Done()
			}
		})
	}
	begun.Wait()
	if n := streams.Load(); n > watchers/4 {
		t.Errorf("%d watches began with %d streams", watchers, n)
	}
	for value := 1; value < writes; value++ {
		if value%(writes/4) == 0 {
			for _, s := range servers {
				s.CloseClientConnections()
			}
		}
		for watcher := range watchers {
			put(watcher, value)
		}
	}
	all.Wait()
	t.Logf("%d streams", streams.Load())
}

// TestWatchCompacted checks that the client asks every node before it gives up.
func TestWatchCompacted(t *testing.T) {
	restarted, complete := fakenode.New(), fakenode.New()
	restarted.Updates.Apply(fsm.Change{Index: 9, Term: 1, Command: command.Noop{}, Restored: true})
	if _, err := complete.Propose(t.Context(), command.KvWrite{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	first, second := serve(t, handler(restarted)), serve(t, handler(complete))
	for range 10 { // it begins with any of them
		c := newClient(t, api.Config{Addresses: []string{first, second}})
		for update, err := range c.Watch(t.Context(), "", api.From(1)) {
			if err != nil || string(update.Key) != "k" {
				t.Fatalf("%+v, %v", update, err)
			}
			break
		}
	}
	failures := 0
	c := newClient(t, api.Config{Addresses: []string{first, nowhere(t)}})
	for _, err := range c.Watch(t.Context(), "", api.From(1)) {
		var answer *api.Error
		if !errors.As(err, &answer) || answer.Code != api.CodeCompacted || *answer.Revision != 10 {
			t.Errorf("%v", err)
		}
		if failures++; failures > 1 {
			t.Fatal("the client tries again")
		}
	}
	if failures == 0 {
		t.Error("no error")
	}
}
