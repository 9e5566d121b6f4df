package playground

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// askTimeout is how long a node may take for its overview. It waits a second for a frozen peer.
	askTimeout = 1500 * time.Millisecond
	// maxBodyBytes bounds the body of a request.
	maxBodyBytes = 1 << 10
)

// demo is what the page gets in addition to a node's overview.
type demo struct {
	Acked   int                        `json:"acked"`
	Checked int                        `json:"checked"`
	Lost    int                        `json:"lost"`
	Nodes   map[protocol.NodeID]string `json:"nodes"`
	Faults  []fault                    `json:"faults"`
}

// Serve serves the dashboard on a listener of the loopback interface, or on the socket of Forward. It counts lost
// writes, until ctx ends.
func (p *Playground) Serve(ctx context.Context, l net.Listener) {
	handler := p.handler()
	if _, forwarded := l.(*net.UnixListener); !forwarded {
		handler = guard(p.key, handler)
	}
	defer serve(l, handler)()
	p.check(ctx)
}

// Forward serves the dashboard of a demo in other namespaces, until stop is called. It checks the callers, which that
// demo cannot see. So no other user may have access to the socket.
func Forward(l net.Listener, socket string) (stop func()) {
	return serve(l, guard("", &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "demo" },
		Transport: &http.Transport{DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "unix", socket)
			}},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
			http.Error(w, "the demo is starting or has ended: see its terminal", http.StatusBadGateway)
		},
	}))
}

func serve(l net.Listener, handler http.Handler) (stop func()) {
	server := httpapi.NewServer(handler, hclog.NewNullLogger())
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // it ends with Close
	return func() {
		_ = server.Close()
		serving.Wait()
	}
}

func (p *Playground) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", httpapi.Dashboard())
	for pattern, answer := range map[string]func(*http.Request) (any, error){
		"GET /v1/session":            func(*http.Request) (any, error) { return api.Session{Scope: "admin"}, nil },
		"GET /v1/overview":           p.getOverview,
		"POST /v1/switchover":        p.postSwitchover,
		"POST /demo/{action}/{node}": p.postAction,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			body, err := answer(r)
			if err != nil {
				w.WriteHeader(http.StatusConflict)
				body = api.Error{Message: err.Error(), Code: api.CodeRefused}
			}
			_ = json.NewEncoder(w).Encode(body) // the browser has gone
		})
	}
	return mux
}

func (p *Playground) postAction(r *http.Request) (any, error) {
	id, err := strconv.ParseUint(r.PathValue("node"), 10, 64)
	if err != nil {
		return nil, errors.New("want the number of a node, or 0")
	}
	return struct{}{}, p.Act(r.Context(), Action(r.PathValue("action")), protocol.NodeID(id))
}

func (p *Playground) postSwitchover(r *http.Request) (any, error) {
	var s api.Switchover
	if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
		return nil, err
	}
	nodes := p.askable()
	if len(nodes) == 0 {
		return nil, errors.New("no node runs")
	}
	return struct{}{}, p.cluster.Switchover(r.Context(), nodes[0].ID, s.To)
}

func (p *Playground) getOverview(r *http.Request) (any, error) {
	o, d := p.overview(r.Context()), demo{Nodes: map[protocol.NodeID]string{}}
	d.Acked, d.Checked, d.Lost = p.Count()
	p.mu.Lock()
	defer p.mu.Unlock()
	d.Faults = append([]fault{}, p.faults...)
	for _, n := range p.cluster.Nodes() {
		d.Nodes[n.ID] = p.state(n.ID)
	}
	return struct {
		overview.Overview
		Demo demo `json:"demo"`
	}{o, d}, nil
}

// askable returns the nodes that run, first the one that answered last. A node that has just
// been revived knows less.
func (p *Playground) askable() (nodes []localcluster.Node) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.cluster.Nodes() {
		switch {
		case p.state(n.ID) != running:
		case n.ID == p.last.Status.NodeID:
			nodes = slices.Insert(nodes, 0, n)
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// overview returns the overview of any node. If none answers, it has no nodes and says so.
func (p *Playground) overview(ctx context.Context) overview.Overview {
	for _, n := range p.askable() {
		if o, err := ask(context.WithoutCancel(ctx), n); err == nil { // an impatient page must not hide the next node
			p.mu.Lock()
			p.last = o
			p.mu.Unlock()
			return o
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	o := overview.Overview{NowMS: time.Now().UnixMilli(), Status: p.last.Status, Nodes: []api.NodeInfo{},
		Lanes: overview.Lanes{}, Progress: overview.Progress{}, Failovers: append([]api.Failover{}, p.last.Failovers...),
		Verdict: findings.Verdict{Tone: findings.Bad, Title: "No node answers", Next: "Revive them.", Reasons: []string{}}}
	o.Status.Primary, o.Status.Quorum.Reachable = protocol.NoNode, 0
	for id, lane := range p.last.Lanes {
		o.Lanes[id] = append(slices.Clip(lane), overview.Mark{AtMS: p.last.NowMS, State: overview.Down})
	}
	return o
}

func ask(ctx context.Context, n localcluster.Node) (o overview.Overview, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.APIAddr+"/v1/overview", nil)
	if err != nil {
		return o, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return o, err
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode != http.StatusOK {
		return o, fmt.Errorf("node %s: %s", n.ID, answer.Status)
	}
	err = json.NewDecoder(answer.Body).Decode(&o)
	return o, err
}
