package api_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

const token = "an-admin-token-0123456789-0123456789"

// handler serves the API of a node to everybody on this machine.
func handler(n *fakenode.Node) http.Handler {
	return fakenode.AsOwner(httpapi.New(n, httpapi.NewAuth(httpapi.NewAccess(nil, credentials.Tokens{}), nil), nil))
}

func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// serveTLS serves h with a certificate that only server.Client trusts.
func serveTLS(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // the tests cause failed handshakes
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// nowhere returns an address where nothing listens.
func nowhere(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

func newClient(t *testing.T, cfg api.Config) *api.Client {
	t.Helper()
	c, err := api.NewClient(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// inVirtualTime runs f with a client of nodes that are reached in memory. The
// handlers are those of the nodes, in the order of the client's addresses.
func inVirtualTime(t *testing.T, f func(t *testing.T, c *api.Client), handlers ...http.Handler) {
	synctest.Test(t, func(t *testing.T) {
		var cfg api.Config
		nodes := make(map[string]*fakenode.Pipe)
		for i, h := range handlers {
			address := fmt.Sprintf("127.0.0.1:%d", i+1)
			cfg.Addresses = append(cfg.Addresses, address)
			pipe := fakenode.NewPipe()
			nodes[address] = pipe
			server := &http.Server{Handler: h}
			go func() { _ = server.Serve(pipe) }()
			defer server.Close()
		}
		c, err := api.NewClient(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.SetDial(func(address string) net.Conn { return nodes[address].Dial() })
		f(t, c)
	})
}

// silent accepts requests and never answers.
var silent = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })

// TestCalls makes every call once, using the real handlers.
func TestCalls(t *testing.T) {
	n := fakenode.New()
	n.Probes[api.ProbePrimary] = true
	c, ctx := newClient(t, api.Config{Addresses: []string{serve(t, handler(n))}}), t.Context()
	check := func(call string, err error, got, want any) {
		t.Helper()
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v\ngot  %+v\nwant %+v", call, err, got, want)
		}
	}
	status, err := c.Status(ctx)
	check("Status", err, status, n.Current)
	nodes, err := c.Nodes(ctx)
	check("Nodes", err, nodes, n.Known)
	events, err := c.Events(ctx, 2)
	check("Events", err, events, []api.Event{api.Event(n.Records[2])})
	probe, err := c.Probe(ctx, api.ProbePrimary)
	check("Probe", err, probe, api.Probe{OK: true, Reason: "asked for primary"})
	probe, err = c.Probe(ctx, api.ProbeReplica)
	check("Probe", err, probe, api.Probe{Reason: "asked for replica"})

	result, err := c.AddNode(ctx, 2, "b:1")
	check("AddNode", err, result, api.Result{Index: 1, Changed: true})
	result, err = c.AddNode(ctx, 3, "c:1")
	check("AddNode", err, result, api.Result{Index: 2, Changed: true})
	result, err = c.AssignShard(ctx, 0, 7, 2)
	check("AssignShard", err, result, api.Result{Index: 3, Changed: true})
	result, err = c.TransferShard(ctx, 0, 7, 2, 3)
	check("TransferShard", err, result, api.Result{Index: 4, Changed: true})
	shards, err := c.Shards(ctx)
	check("Shards", err, shards,
		api.Shards{Shards: []api.Shard{{ShardID: 7, NodeID: 3}}, Freshness: api.Freshness{Index: 4}})
	result, err = c.RemoveNode(ctx, 3)
	check("RemoveNode", err, result, api.Result{Index: 5, Changed: true, Removed: []api.Shard{{ShardID: 7, NodeID: 3}}})

	const key = "a//b/../\xff?#%2F"
	result, err = c.Put(ctx, key, []byte("v\x00"), api.IfRevision(0))
	check("Put", err, result, api.Result{Index: 6, Changed: true})
	value, err := c.Get(ctx, key)
	entry := api.Entry{Key: []byte(key), Value: []byte("v\x00"), Revision: 6}
	check("Get", err, value, api.KeyValue{Entry: entry, Freshness: api.Freshness{Index: 6}})
	list, err := c.List(ctx, "a/", api.Limit(1), api.Stale())
	check("List", err, list,
		api.Entries{Entries: []api.Entry{entry}, Freshness: api.Freshness{Stale: true, AgeMS: fakenode.StaleAge, Index: 6}})
	var answer *api.Error
	if _, err = c.Put(ctx, key, nil, api.IfRevision(3)); !errors.As(err, &answer) || answer.Code != api.CodeRevision ||
		*answer.Revision != 6 {
		t.Errorf("Put with an old revision: %v", err)
	}
	result, err = c.Delete(ctx, key, api.IfRevision(6))
	check("Delete", err, result, api.Result{Index: 7, Changed: true})
	if _, err = c.Get(ctx, key); !errors.As(err, &answer) || answer.Code != api.CodeNotFound || answer.Status != 404 {
		t.Errorf("Get of a deleted key: %v", err)
	}

	result, err = c.SetSetting(ctx, "a/b", "v")
	check("SetSetting", err, result, api.Result{Index: 8, Changed: true})
	setting, err := c.Setting(ctx, "a/b", api.Stale())
	check("Setting", err, setting.Setting, api.Setting{Key: "a/b", Value: "v"})
	settings, err := c.Settings(ctx, "")
	check("Settings", err, settings.Settings, []api.Setting{{Key: "a/b", Value: "v"}})

	rules, err := c.Pause(ctx, protocol.NoNode, "why")
	check("Pause", err, rules.Pause, &api.Mark{Node: 1, By: "a user of this machine", Reason: "why"})
	rules, err = c.Pause(ctx, 2, "")
	check("Pause of a node", err, rules.Maintenance, []api.NodeMark{{NodeID: 2, Mark: api.Mark{Node: 1}}})
	rules, err = c.Resume(ctx, 2)
	check("Resume of a node", err, len(rules.Maintenance), 0)
	rules, err = c.Resume(ctx, protocol.NoNode)
	check("Resume", err, rules.Pause, (*api.Mark)(nil))
	rules, err = c.PermitFailover(ctx, 3, "")
	check("PermitFailover", err, rules.Permit.NodeID, protocol.NodeID(3))
	again, err := c.Rules(ctx)
	check("Rules", err, again, rules)
	list, err = c.List(ctx, "", api.Reserved())
	check("List", err, len(list.Entries), 1) // the permit
	status, err = c.Switchover(ctx, 2)
	check("Switchover", err, status.Primary, protocol.NodeID(2))
}

// TestOtherNodes checks that a write goes on to the next node if it had no
// effect, and that the client stays with the node that answered.
func TestOtherNodes(t *testing.T) {
	closed, leaderless, isolated, good := fakenode.New(), fakenode.New(), fakenode.New(), fakenode.New()
	closed.Err, leaderless.Err, isolated.Err = failover.ErrClosed, failover.ErrNotLeader, failover.ErrNoQuorum
	var asked atomic.Int64
	count := func(n *fakenode.Node) string {
		h := handler(n)
		return serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			asked.Add(1)
			h.ServeHTTP(w, r)
		}))
	}
	c := newClient(t,
		api.Config{Addresses: []string{nowhere(t), count(closed), count(leaderless), count(isolated), count(good)}})
	for i, want := range []int64{4, 1} {
		asked.Store(0)
		result, err := c.Put(t.Context(), "k", fmt.Append(nil, i))
		if err != nil || result.Index != uint64(i+1) || asked.Load() != want {
			t.Errorf("write %d: %+v, %v after %d requests, want %d", i, result, err, asked.Load(), want)
		}
	}
}

// TestFollowsTheLeader checks that the client goes to a leader that is not among
// its addresses.
func TestFollowsTheLeader(t *testing.T) {
	leader, follower := fakenode.New(), fakenode.New()
	follower.Err = &failover.NotLeaderError{Leader: 2}
	follower.Known[1].APIAddress = strings.TrimPrefix(serve(t, handler(leader)), "http://")
	c := newClient(t, api.Config{Addresses: []string{serve(t, handler(follower))}})
	if _, err := c.Put(t.Context(), "k", []byte("v")); err != nil || len(leader.Proposed) != 1 {
		t.Errorf("%v, %d proposals at the leader", err, len(leader.Proposed))
	}
}

// TestFindsTheLeader checks that writes soon go to the leader, although the followers take them too, and
// that a leader that does not answer is left alone for a while.
func TestFindsTheLeader(t *testing.T) {
	nodes := []*fakenode.Node{fakenode.New(), fakenode.New(), fakenode.New()}
	var handlers []http.Handler
	var dead atomic.Bool // the leader
	for i, n := range nodes {
		h := handler(n)
		n.Follows = i < 2
		handlers = append(handlers, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if dead.Load() && !n.Follows {
				panic(http.ErrAbortHandler)
			}
			h.ServeHTTP(w, r)
		}))
	}
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		write := func(times int) (counts [3]int, failures int) {
			var before [3]int
			for i, n := range nodes {
				before[i] = len(n.Proposed)
			}
			for range times {
				if _, err := c.Put(t.Context(), "k", nil); err != nil {
					failures++
				}
			}
			for i, n := range nodes {
				counts[i] = len(n.Proposed) - before[i]
			}
			return counts, failures
		}
		if counts, failures := write(10); counts != [3]int{1, 1, 8} || failures > 0 {
			t.Errorf("%v writes by node, and %d failures", counts, failures)
		}
		hurry, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if _, err := c.Put(hurry, "k", nil); err == nil {
			t.Error("a write without time succeeds")
		}
		if counts, failures := write(10); counts[2] < 8 || failures > 0 {
			t.Errorf("after callers had no time: %v writes by node, and %d failures", counts, failures)
		}
		dead.Store(true)
		if counts, failures := write(11); counts != [3]int{5, 5, 0} || failures != 1 {
			t.Errorf("without the leader: %v writes by node, and %d failures", counts, failures)
		}
		dead.Store(false)
		time.Sleep(2 * time.Minute)
		if counts, failures := write(10); counts[2] < 8 || failures > 0 {
			t.Errorf("later: %v writes by node, and %d failures", counts, failures)
		}
	}, handlers...)
}

// TestUnknownOutcome checks that a write is not repeated if it may have taken
// effect. Reads are.
func TestUnknownOutcome(t *testing.T) {
	unknown := fakenode.New()
	unknown.Err = failover.ErrOutcomeUnknown
	for name, first := range map[string]http.Handler{
		"says so": handler(unknown),
		"hangs up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			panic(http.ErrAbortHandler)
		}),
		"closes the connection in the middle": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			_, _ = w.Write([]byte(`{"index":`))
			panic(http.ErrAbortHandler)
		}),
		"is silent": silent,
		"is behind a gateway": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<html>Bad Gateway</html>", http.StatusBadGateway)
		}),
	} {
		t.Run(name, func(t *testing.T) {
			second := fakenode.New()
			inVirtualTime(t, func(t *testing.T, c *api.Client) {
				if _, err := c.Put(t.Context(), "k", nil); !errors.Is(err, api.ErrOutcomeUnknown) ||
					strings.Contains(err.Error(), "\n") {
					t.Errorf("write: %v", err)
				}
				if _, err := c.Status(t.Context()); err != nil {
					t.Errorf("read: %v", err)
				}
			}, first, handler(second))
			if len(second.Proposed) > 0 {
				t.Error("the write was repeated at another node")
			}
		})
	}
	// Without a connection the write had no effect.
	c := newClient(t, api.Config{Addresses: []string{nowhere(t)}})
	if _, err := c.Put(t.Context(), "k", nil); err == nil || errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("write to nowhere: %v", err)
	}
}

// TestRefusals checks that an error that every node would return is final.
func TestRefusals(t *testing.T) {
	first, second := fakenode.New(), fakenode.New()
	c := newClient(t, api.Config{Addresses: []string{serve(t, handler(first)), serve(t, handler(second))}})
	var answer *api.Error
	if _, err := c.AssignShard(t.Context(), 1, 1, 9); !errors.As(err, &answer) || answer.Code != api.CodeRefused {
		t.Errorf("%v", err)
	}
	if len(second.Proposed) > 0 {
		t.Error("the second node was asked too")
	}
}

func TestOtherPrograms(t *testing.T) {
	elsewhere := serve(t,
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the client followed a redirect") }))
	secure := serveTLS(t, handler(fakenode.New()))
	plain := serve(t, handler(fakenode.New()))
	for _, c := range []struct {
		name, url string
		want      error
	}{
		{"a web site", serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") })),
			api.ErrNotANode},
		{"nothing there", serve(t, http.NotFoundHandler()), api.ErrNotANode},
		{"a redirect", serve(t, http.RedirectHandler(elsewhere, http.StatusTemporaryRedirect)), api.ErrNotANode},
		{"TLS", strings.Replace(secure.URL, "https", "http", 1), api.ErrNeedsTLS},
		{"no TLS", strings.Replace(plain, "http", "https", 1), api.ErrNoTLS},
	} {
		client := newClient(t, api.Config{Addresses: []string{c.url}, Timeout: api.MaxTimeout})
		if _, err := client.Status(t.Context()); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.url) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestTokens(t *testing.T) {
	n := fakenode.New()
	access := httpapi.NewAccess(nil, credentials.Tokens{Admin: []protocol.Secret{protocol.NewSecret(token)}})
	server := serveTLS(t, httpapi.New(n, httpapi.NewAuth(access, nil), nil))
	trust := server.Client().Transport.(*http.Transport).TLSClientConfig
	cfg := api.Config{Addresses: []string{server.URL}, TLS: trust, Timeout: api.MaxTimeout}
	var answer *api.Error
	if _, err := newClient(t, cfg).Status(t.Context()); !errors.As(err, &answer) || answer.Code != api.CodeUnauthorized {
		t.Errorf("without a token: %v", err)
	}
	cfg.Token = protocol.NewSecret(token)
	if _, err := newClient(t, cfg).Status(t.Context()); err != nil {
		t.Error(err)
	}
	cfg.TLS = nil
	if _, err := newClient(t, cfg).Put(t.Context(), "k", nil); !errors.As(err, new(*tls.CertificateVerificationError)) ||
		errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("with an untrusted certificate: %v", err)
	}
	for address, ok := range map[string]bool{"http://10.0.0.1:7700": false, "https://10.0.0.1:7700": true,
		"http://localhost:1": true, "10.0.0.1:7700": true} {
		_, err := api.NewClient(api.Config{Addresses: []string{address}, Token: protocol.NewSecret(token)})
		if (err == nil) != ok || err != nil && strings.Contains(err.Error(), token) {
			t.Errorf("a token for %s: %v", address, err)
		}
	}
}

func TestNewClient(t *testing.T) {
	for _, cfg := range []api.Config{
		{}, {Addresses: []string{"ftp://a"}}, {Addresses: []string{"a:1"}, Timeout: -1},
		{Addresses: []string{"a:1"}, Timeout: api.MaxTimeout + 1},
	} {
		if _, err := api.NewClient(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
		}
	}
}

func TestParseAddress(t *testing.T) {
	for text, want := range map[string]string{
		"127.0.0.1:7700":        "http://127.0.0.1:7700",
		":7700":                 "https://127.0.0.1:7700",
		"0.0.0.0:7700":          "https://127.0.0.1:7700",
		"[::]:7700":             "https://[::1]:7700",
		"localhost:7700":        "http://localhost:7700",
		"10.0.0.1:7700":         "https://10.0.0.1:7700",
		"https://db.example/ha": "https://db.example/ha",
		"http://db.example:1/":  "http://db.example:1",
	} {
		if u, err := api.ParseAddress(text); err != nil || u.String() != want {
			t.Errorf("%s: %v, %v; want %s", text, u, err, want)
		}
	}
	for _, text := range []string{"", "ftp://a", "http://", "http://a?b", "http://a#b", "http://user@a", "http://a b",
		"%"} {
		if u, err := api.ParseAddress(text); err == nil {
			t.Errorf("%s: %v", text, u)
		}
	}
}

// TestSilentNode checks that a read leaves time for the other nodes.
func TestSilentNode(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		start := time.Now()
		if _, err := c.Status(t.Context()); err != nil || time.Since(start) > api.DefaultTimeout {
			t.Errorf("%v after %v", err, time.Since(start))
		}
		start = time.Now()
		if _, err := c.Status(t.Context()); err != nil || time.Since(start) > 0 {
			t.Errorf("the second time: %v after %v", err, time.Since(start))
		}
	}, silent, handler(fakenode.New()))
}

// TestDeadline checks that a node gives up before its client, so that the client receives
// the reason.
func TestDeadline(t *testing.T) {
	n := fakenode.New()
	n.Wait = true
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		for _, limit := range []time.Duration{time.Hour, time.Second} {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			start := time.Now()
			var answer *api.Error
			if _, err := c.Put(ctx, "k", nil); !errors.As(err, &answer) || answer.Code != api.CodeUnknownOutcome ||
				time.Since(start) > min(limit, api.DefaultTimeout) {
				t.Errorf("%v: %v after %v", limit, err, time.Since(start))
			}
		}
	}, handler(n))
}

// TestFollow breaks an event stream in the middle: the client resumes it without
// a gap and without repeating an event.
func TestFollow(t *testing.T) {
	n := fakenode.New()
	n.Live = make(chan failover.Record, 1)
	h := handler(n)
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	c := newClient(t, api.Config{Addresses: []string{nowhere(t), server.URL}})
	c.SetStreamTimes(20*time.Second, time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var seen []uint64
	broken := 0
	for event, err := range c.Follow(ctx, 1) {
		if err != nil {
			if broken++; !errors.Is(err, api.ErrStreamEnded) {
				t.Fatal(err)
			}
			continue
		}
		seen = append(seen, event.Seq)
		switch event.Seq {
		case 3:
			n.Lock()
			n.Records = append(n.Records, failover.Record{Seq: 4, Event: "ElectionWon"})
			n.Unlock()
			server.CloseClientConnections()
		case 4:
			n.Live <- failover.Record{Seq: 5, Event: "ElectionWon"}
		case 5:
			cancel()
		}
	}
	if want := []uint64{2, 3, 4, 5}; !reflect.DeepEqual(seen, want) || broken != 1 {
		t.Errorf("got %v after %d interruptions, want %v after 1", seen, broken, want)
	}
}

// TestFollowFinalError checks that the iteration ends if the token is missing.
func TestFollowFinalError(t *testing.T) {
	access := httpapi.NewAccess(nil, credentials.Tokens{Admin: []protocol.Secret{protocol.NewSecret(token)}})
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		failures := 0
		for _, err := range c.Follow(t.Context(), 0) {
			if !errors.As(err, new(*api.Error)) {
				t.Errorf("error %v", err)
			}
			if failures++; failures > 1 {
				t.Fatal("the client tries again")
			}
		}
	}, httpapi.New(fakenode.New(), httpapi.NewAuth(access, nil), nil))
}

// TestFollowSilentNode checks that the client gives up a stream without signs of life,
// and reconnects.
func TestFollowSilentNode(t *testing.T) {
	var streams atomic.Int64
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		start := time.Now()
		for _, err := range c.Follow(t.Context(), 0) {
			if !errors.Is(err, api.ErrStreamEnded) {
				t.Errorf("error %v", err)
			}
			if streams.Load() == 3 {
				break
			}
		}
		if took := time.Since(start); took < time.Minute || took > 2*time.Minute {
			t.Errorf("three silent streams took %v", took)
		}
	}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		streams.Add(1)
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
}
