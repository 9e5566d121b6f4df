package api_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stalling begins an answer and never ends it.
var stalling = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	_, _ = io.WriteString(w, `{"running":true}`)
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
})

func TestWriteLeavesANodeThatHangs(t *testing.T) {
	for _, mutant := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, c *api.Client) {
			if !mutant {
				_ = c.Reach(t.Context())
			}
			if _, err := c.SetSetting(t.Context(), "k", "v"); (err != nil) != mutant {
				t.Errorf("mutant: %v: %v", mutant, err)
			}
		}, stalling, handler(fakenode.New()))
	}
}

func TestReachPrefersANodeThatKnowsTheCluster(t *testing.T) {
	node := func(id protocol.NodeID, ready bool) http.Handler {
		n := fakenode.New()
		n.Current.NodeID, n.Probes[api.ProbeReady] = id, ready
		return handler(n)
	}
	for name, want := range map[string]struct {
		nodes  []http.Handler
		id     protocol.NodeID
		within time.Duration
	}{
		"the first is outside":  {[]http.Handler{node(1, false), node(2, true), node(3, true)}, 2, 0},
		"the second hangs":      {[]http.Handler{node(1, false), silent, node(3, true)}, 3, time.Second / 4},
		"there is no primary":   {[]http.Handler{node(1, false), node(2, false)}, 1, 0},
		"and another one hangs": {[]http.Handler{node(1, false), silent}, 1, time.Second},
	} {
		inVirtualTime(t, func(t *testing.T, c *api.Client) {
			start := time.Now()
			reached := c.Reach(t.Context())
			s, err := c.Status(t.Context())
			if err := errors.Join(reached, err); err != nil || s.NodeID != want.id || time.Since(start) > want.within {
				t.Errorf("%s: node %s answers after %v: %v", name, s.NodeID, time.Since(start), err)
			}
		}, want.nodes...)
	}
}

func TestTransfersLeaveANodeThatHangs(t *testing.T) {
	ready := fakenode.New()
	ready.Probes[api.ProbeReady] = true
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		start := time.Now()
		var backup bytes.Buffer
		saved := c.SaveSnapshot(t.Context(), &backup)
		_, written := c.SetSetting(t.Context(), "later", "v")
		var first []api.RestoreProgress
		_, err := c.RestoreFrom(t.Context(), &backup,
			api.RestoreOptions{Progress: func(p api.RestoreProgress) { first = append(first, p) }})
		if err := errors.Join(saved, written, err); err != nil || time.Since(start) > time.Second || first[0].Notes == nil {
			t.Errorf("%v after %v; %+v", err, time.Since(start), first)
		}
	}, silent, inProcess(handler(ready)))
}

// inProcess hides the addresses of a connection in memory, for which the kernel knows no user. The node then takes the
// caller for its owner.
func inProcess(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, nil)))
	})
}

func TestStalledTransfersEnd(t *testing.T) {
	for _, nodes := range [][]http.Handler{{stalling}, {silent, silent}} {
		inVirtualTime(t, func(t *testing.T, c *api.Client) {
			start := time.Now()
			saved := c.SaveSnapshot(t.Context(), io.Discard)
			_, restored := c.RestoreFrom(t.Context(), strings.NewReader("x"), api.RestoreOptions{})
			if saved == nil || restored == nil || time.Since(start) > 3*api.DefaultTimeout {
				t.Errorf("%v and %v after %v", saved, restored, time.Since(start))
			}
		}, nodes...)
	}
}

func TestUnreadableSnapshotIsNoUnknownOutcome(t *testing.T) {
	c := newClient(t, api.Config{Addresses: []string{serve(t, handler(fakenode.New()))}})
	_, err := c.RestoreFrom(t.Context(), iotest.ErrReader(io.ErrClosedPipe), api.RestoreOptions{})
	if !errors.Is(err, io.ErrClosedPipe) || errors.Is(err, api.ErrOutcomeUnknown) {
		t.Error(err)
	}
}

// A key of the first page changes before the second is read. A watch from the index of the list has that change.
//
//test:long
func TestListContinuesWithoutAGap(t *testing.T) {
	const keys = api.MaxListLimit + 500
	n := fakenode.New()
	key := func(i int) []byte { return fmt.Appendf(nil, "app/\xff&%04d", i) }
	for i := range keys {
		_, _ = n.Propose(t.Context(), command.KvWrite{Key: key(i)})
	}
	node := handler(n)
	address := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("after") {
			_, _ = n.Propose(r.Context(), command.KvWrite{Key: key(0), Value: []byte("new")})
		}
		node.ServeHTTP(w, r)
	}))
	c := newClient(t, api.Config{Addresses: []string{address}})
	all, err := c.ListAll(t.Context(), "app/", 0)
	changed, _ := c.Get(t.Context(), string(key(0)))
	if err != nil || len(all.Entries) != keys || all.More || all.Index >= changed.Revision {
		t.Fatalf("%d keys at %d, changed at %d: %v", len(all.Entries), all.Index, changed.Revision, err)
	}
	some, err := c.ListAll(t.Context(), "app/", 1200, api.AfterKey(string(key(9))))
	if err != nil || len(some.Entries) != 1200 || !some.More || !bytes.Equal(some.Entries[1199].Key, key(1209)) {
		t.Errorf("%d keys, %v", len(some.Entries), err)
	}
	for _, name := range []string{"a", "b"} { // each fills a page
		_, _ = n.Propose(t.Context(), command.UpdateConfig{Key: name, Value: strings.Repeat("x", api.MaxListBytes/2+1)})
	}
	if settings, err := c.AllSettings(t.Context(), ""); err != nil || len(settings.Settings) != 2 || settings.More {
		t.Errorf("%d settings, %v", len(settings.Settings), err)
	}
}

func FuzzParseShardMoves(f *testing.F) {
	for _, text := range []string{"4=1, 5=2", "4=1,4=2", "4", "0=1", ""} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		moves, err := api.ParseShardMoves(text)
		if err == nil && (len(moves) != strings.Count(text, ",")+1 || moves[0] != 0) {
			t.Errorf("%q is read as %v", text, moves)
		}
	})
}
