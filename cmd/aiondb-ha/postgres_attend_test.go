package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
)

func TestOrderEndsWithTheMembership(t *testing.T) {
	type view struct {
		nodes  []api.NodeInfo // nil: the node does not answer
		status api.Status
	}
	both := view{nodes: []api.NodeInfo{{NodeID: 1}, {NodeID: 2}}}
	removed := view{nodes: both.nodes[:1]}
	outside := view{removed.nodes, api.Status{NodeID: 1, Findings: []findings.Finding{{Code: findings.NotJoined}}}}
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	fails := func(context.Context) error { return errors.New("refused") }
	works := func(context.Context) error { return nil }
	for name, c := range map[string]struct {
		before, during view
		order          func(context.Context) error
		limit          time.Duration
		want           string
	}{
		"removed before":       {removed, both, works, time.Minute, "has left"},
		"removed meanwhile":    {both, removed, hangs, time.Minute, "has left"},
		"removed and stopped":  {both, removed, fails, time.Minute, "has left"},
		"own node removed":     {both, outside, hangs, time.Minute, "node 1 takes no part"},
		"a member fails":       {both, both, fails, time.Minute, "refused"},
		"a member is too slow": {both, both, hangs, time.Millisecond, "not finished within 1ms"},
		"no list of members":   {view{}, view{}, works, time.Minute, "<nil>"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var now atomic.Pointer[view]
			now.Store(&c.before)
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				switch v := now.Load(); {
				case v.nodes == nil:
					w.WriteHeader(http.StatusInternalServerError)
				case r.URL.Path == "/v1/nodes":
					_ = json.NewEncoder(w).Encode(api.Nodes{Nodes: v.nodes})
				default:
					_ = json.NewEncoder(w).Encode(v.status)
				}
			}))
			defer node.Close()
			client, err := api.NewClient(api.Config{Addresses: []string{node.URL}})
			if err != nil {
				t.Fatal(err)
			}
			err = attendOrder(t.Context(), client, 2, c.limit, func(ctx context.Context) error {
				now.Store(&c.during)
				return c.order(ctx)
			})
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}
