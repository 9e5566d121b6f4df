package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// apiNode is the API of a node of the last release, as far as a proxy uses it.
type apiNode struct {
	*httptest.Server
	stream  *node
	streams atomic.Int32
	lost    atomic.Bool
	bearer  atomic.Value // of the last stream

	mu    sync.Mutex
	knows []api.NodeInfo
	asked int
}

func newAPINode(t *testing.T, id protocol.NodeID) *apiNode {
	n := &apiNode{stream: &node{streams: map[chan api.PrimaryState]chan struct{}{},
		state: api.PrimaryState{Node: id, Primary: 1, Epoch: 1, Address: "127.0.0.1:1", Phase: api.PhaseServing}}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/nodes", func(w http.ResponseWriter, _ *http.Request) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.asked++
		_ = json.NewEncoder(w).Encode(api.Nodes{Nodes: n.knows})
	})
	mux.HandleFunc("GET /v1/primary/watch", func(w http.ResponseWriter, r *http.Request) {
		if n.lost.Load() {
			panic(http.ErrAbortHandler)
		}
		n.bearer.Store(r.Header.Get("Authorization"))
		n.streams.Add(1)
		defer n.streams.Add(-1)
		for state := range n.stream.WatchPrimary(r.Context(), true) {
			event, _ := json.Marshal(state)
			fmt.Fprintf(w, "data: %s\n\n", event)
			_ = http.NewResponseController(w).Flush()
		}
	})
	n.Server = httptest.NewServer(mux)
	t.Cleanup(n.Close)
	return n
}

func (n *apiNode) info() api.NodeInfo {
	n.stream.mu.Lock()
	defer n.stream.mu.Unlock()
	return api.NodeInfo{NodeID: n.stream.state.Node, APIAddress: n.Listener.Addr().String(), Voter: true}
}

func (n *apiNode) know(nodes ...api.NodeInfo) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.knows = nodes
}

// followMembers runs a proxy that was given some addresses. The rig announces through a node.
func followMembers(t *testing.T, through *apiNode, addresses ...string) *rig {
	return rememberMembers(t, "", through, addresses...)
}

// rememberMembers is followMembers with a file for the members.
func rememberMembers(t *testing.T, file string, through *apiNode, addresses ...string) *rig {
	r := &rig{t: t, node: through.stream}
	var err error
	r.Proxy, err = New(Config{API: api.Config{Addresses: addresses}, MembersFile: file,
		Logger: hclog.New(&hclog.LoggerOptions{Output: &r.logged})})
	check(t, err)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.members.run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	return r
}

func TestOneAddressFindsAllMembers(t *testing.T) {
	t.Parallel()
	first, second, added, stranger := newAPINode(t, 1), newAPINode(t, 2), newAPINode(t, 3), newAPINode(t, 9)
	noMember := stranger.info()
	noMember.Voter = false
	first.know(first.info(), second.info(), noMember)
	r := followMembers(t, added, first.URL)
	eventually(t, "it follows the second node", func() bool { return second.streams.Load() == 1 })
	if stranger.streams.Load() != 0 {
		t.Error("it follows a node that only gossip knows")
	}

	first.know(first.info(), second.info(), added.info())
	added.know(first.info(), added.info())
	eventually(t, "it follows the new node", func() bool { return added.streams.Load() == 1 })
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Primary = 2, 3 })
	eventually(t, "it gives up the removed node", func() bool { return second.streams.Load() == 0 })
	r.park() // the handover from the new node is announced
	if n := first.streams.Load(); n != 1 {
		t.Errorf("it has %d streams to the given node", n)
	}
}

func TestOnlyThePrimaryTakesAMemberOffTheList(t *testing.T) {
	t.Parallel()
	given, other := newAPINode(t, 2), newAPINode(t, 3)
	given.know(given.info(), other.info())
	r := followMembers(t, given, given.URL)
	hearsBoth := func() bool { r.feed.mu.Lock(); defer r.feed.mu.Unlock(); return r.feed.tracker.nodes() == 2 }
	eventually(t, "it follows the other node", hearsBoth)
	given.know(given.info())
	for epoch := protocol.Epoch(2); epoch <= 3; epoch++ { // the second request shows that the first has had its effect
		asked := func() int { given.mu.Lock(); defer given.mu.Unlock(); return given.asked }
		before := asked()
		r.announce(func(s *api.PrimaryState) { s.Epoch = epoch })
		eventually(t, "it has asked again", func() bool { return asked() > before })
	}
	if !hearsBoth() {
		t.Error("it has given up a member on the word of a replica")
	}
}

// The given node says that it listens at another port, so the proxy reaches it through a tunnel.
func TestLoopbackOfAnotherMachineIsNotFollowed(t *testing.T) {
	t.Parallel()
	given, other := newAPINode(t, 1), newAPINode(t, 2)
	self := given.info()
	self.APIAddress = other.info().APIAddress
	given.know(self, other.info())
	followMembers(t, given, given.URL).expectLogged("loopback of another machine")
	if other.streams.Load() != 0 {
		t.Error("it follows that address")
	}
}

func TestAnnouncedAddressIsAsSafeAsTheGivenOne(t *testing.T) {
	for _, c := range []struct {
		informant, announced, token string
		local, want                 bool
	}{
		{"https://a:1", "https://b:1", "t", false, true},
		{"https://a:1", "b:1", "", false, false},
		{"https://a:1", "https://127.0.0.1:1", "t", false, false},
		{"https://a:1", "https://0.0.0.0:1", "t", false, false},
		{"http://127.0.0.1:1", "127.0.0.1:2", "t", true, true},
		{"http://127.0.0.1:1", "https://b:1", "t", true, true},
		{"http://127.0.0.1:1", "b:1", "", true, false},
		{"http://a:1", "b:1", "", false, true},
	} {
		informant, err := url.Parse(c.informant)
		check(t, err)
		u, err := announcedURL(c.announced)
		check(t, err)
		m := &members{keys: newKeyring(api.Config{Token: protocol.NewSecret([]byte(c.token))}, "")}
		if err := m.mayFollow(u, informant, c.local); (err == nil) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestAddressOfABalancerStandsForNoNode(t *testing.T) {
	p := new(peer)
	m := &members{given: []*peer{p}}
	if p.answered(1); !m.reaches(1, "") || m.reaches(2, "") {
		t.Error("the address does not stand for its node")
	}
	if p.answered(2); m.reaches(1, "") || m.reaches(2, "") {
		t.Error("the address stands for a node although another has answered there")
	}
}

func TestMembersOutliveARestart(t *testing.T) {
	t.Parallel()
	first, second, file := newAPINode(t, 1), newAPINode(t, 2), t.TempDir()+"/state/members"
	first.know(first.info(), second.info())
	t.Run("before", func(t *testing.T) {
		rememberMembers(t, file, first, first.URL)
		eventually(t, "it has saved the members", func() bool { _, err := os.Stat(file); return err == nil })
	})
	first.lost.Store(true)
	r := rememberMembers(t, file, second, first.URL)
	eventually(t, "it finds the primary", func() bool { return r.feed.view.Load().takesLogins() })
}

func TestWhichMembersAreRecalled(t *testing.T) {
	const saved = `{"given": ["https://a:1"], "members": {"2": "https://b:1", "3": "http://c:1", "4": "https://[::1]:1"}}`
	for _, c := range []struct {
		text, given string
		answers     bool
		want        int
	}{
		{saved, "a:1", false, 1}, {saved, "b:1", false, 1}, {saved, "a:1", true, 0}, {saved, "other:1", false, 0},
		{saved[:50], "a:1", false, 0}, {"", "a:1", false, 0}, {"\ufeff" + saved + "\r\n", "a:1", false, 1},
	} {
		file := t.TempDir() + "/members"
		check(t, os.WriteFile(file, []byte(c.text), 0o600))
		p, err := New(Config{API: api.Config{Addresses: []string{c.given}}, MembersFile: file}) // it connects to nothing
		check(t, err)
		if c.answers {
			p.feed.update(t.Context(), func(all *tracker) {
				all.hear(p.members.given[0], api.PrimaryState{Node: 1, Primary: 1, Epoch: 1, Address: "a:2",
					Phase: api.PhaseServing}, time.Now())
			})
		}
		if p.members.recall(p.feed.view.Load()); len(p.members.announced) != c.want {
			t.Errorf("%+v: it follows %v", c, p.members.announced)
		}
	}
}

func TestStreamsTakeANewToken(t *testing.T) {
	t.Parallel()
	given, found := newAPINode(t, 1), newAPINode(t, 2)
	given.know(given.info(), found.info())
	r := followMembers(t, given, given.URL)
	eventually(t, "it follows both", func() bool { return found.streams.Load() == 1 })
	if r.Renew(api.Config{}, "nonsense") == nil {
		t.Error("it takes settings with which no login would work")
	}
	check(t, r.Renew(api.Config{Token: protocol.NewSecret("new")}, ""))
	for _, n := range []*apiNode{given, found} {
		eventually(t, "one stream has it", func() bool { return n.bearer.Load() == "Bearer new" && n.streams.Load() == 1 })
	}
	if log := r.logged.String(); strings.Contains(log, "no news") {
		t.Errorf("it has taken a node for lost: %s", log)
	}
}

func TestNewTokenDoesNotEndADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &remote{address: "127.0.0.1:1", keys: newKeyring(api.Config{}, "")}
		open := func(_ *api.Client, ctx context.Context, _ bool) iter.Seq2[context.Context, error] {
			return func(yield func(context.Context, error) bool) { yield(ctx, nil) }
		}
		for stream := range watch(t.Context(), node, true, open, func(context.Context) bool { return true }) {
			node.keys.set(api.Config{}, "")
			if synctest.Wait(); stream.Err() != nil {
				t.Fatal("the stream that the node awaits has ended")
			}
		}
	})
}
