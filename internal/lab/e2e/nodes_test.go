package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// patience bounds a wait for something that must happen. It is far above what anything takes.
	patience = time.Minute
	// pollEvery is the time between two checks of a condition.
	pollEvery = 5 * time.Millisecond
)

// nodes is a cluster whose nodes can have different settings.
type nodes struct {
	empty bool // the databases never have records
	*localcluster.Cluster
	t        *testing.T
	settings map[protocol.NodeID][]string // added to a node's environment at its next start
}

// startNodes starts a cluster and waits until all nodes follow one primary. settings are those of every node.
func startNodes(t *testing.T, count int, settings ...string) *nodes {
	t.Helper()
	n := launchNodes(t, localcluster.Config{Nodes: count, Env: settings})
	settle(t, n.Cluster)
	return n
}

// launchNodes starts a cluster and does not wait.
func launchNodes(t *testing.T, cfg localcluster.Config) *nodes {
	t.Helper()
	n := &nodes{t: t, settings: map[protocol.NodeID][]string{}}
	cfg.NodeEnv = func(node localcluster.Node) []string { return n.settings[node.ID] }
	n.Cluster = newClusterWith(t, cfg)
	if err := n.StartAll(); err != nil {
		t.Fatal(err)
	}
	return n
}

// must fails the test if an operation on a node has failed.
func (n *nodes) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// restart shuts a node down and starts it with settings that override those of the
// cluster.
func (n *nodes) restart(id protocol.NodeID, settings ...string) {
	n.t.Helper()
	if clean, err := n.Terminate(id, patience); err != nil || !clean {
		n.t.Fatalf("node %d was asked to end: clean %v, %v", id, clean, err)
	}
	n.settings[id] = settings
	n.must(n.Start(id))
	settle(n.t, n.Cluster)
}

// makePrimary hands the primacy to a node.
func (n *nodes) makePrimary(id protocol.NodeID) {
	n.t.Helper()
	ctx := within(n.t, patience)
	await(n.t, fmt.Sprintf("node %d is primary", id), func() bool {
		if s, err := n.Status(ctx, id); err == nil && s.Role == protocol.RolePrimary {
			return true
		}
		_ = n.Switchover(ctx, id, id) // refused while the cluster is still busy with the last change
		return false
	})
	if n.empty {
		agreed(n.t, n.Cluster)
	} else {
		settle(n.t, n.Cluster)
	}
}

// await waits until a condition is true, and fails the test if that takes too long.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	if !holdsWithin(t, patience, condition) {
		t.Fatalf("timed out waiting: %s", what)
	}
}

// holdsWithin reports whether a condition becomes true within d.
func holdsWithin(t *testing.T, d time.Duration, condition func() bool) bool {
	t.Helper()
	return holdsAtPace(t, d, pollEvery, condition)
}

// holdsAtPace is holdsWithin for a condition whose evaluation takes the processor from the nodes.
func holdsAtPace(t *testing.T, d, every time.Duration, condition func() bool) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	for tick := time.Tick(every); !condition(); {
		select {
		case <-tick:
		case <-ctx.Done():
			return condition()
		}
	}
	return true
}

// response is an answer of a node's API.
type response struct {
	status      int
	body        []byte
	began, took time.Duration // on the clock since the test began; took includes reading the body
	valid       time.Duration // since the request arrived; 0: without limit
}

// counts reports whether the answer is a success that came while it was valid.
func (r response) counts() bool {
	return r.status == http.StatusOK && (r.valid == 0 || r.took <= r.valid)
}

// probe asks one of the load balancers' probes of node 1, and returns the status; 0 if the node cannot be reached.
func (n *nodes) probe(path string) int {
	r, err := n.ask(within(n.t, time.Second), 1, http.MethodGet, path, "")
	if err != nil {
		return 0
	}
	return r.status
}

// decode reads the JSON body.
func (r response) decode(t *testing.T, v any) {
	t.Helper()
	if err := json.Unmarshal(r.body, v); err != nil {
		t.Fatalf("answer with status %d: %v\n%s", r.status, err, r.body)
	}
}

// ask sends a request to a node's API, on a connection of its own. An error is one of the connection or of the context.
func (n *nodes) ask(ctx context.Context, id protocol.NodeID, method, path, body string) (response, error) {
	return send(ctx, method, "http://"+n.Node(id).APIAddr+path, body)
}

var testsBegan = time.Now()

func send(ctx context.Context, method, url, body string) (r response, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader([]byte(body)))
	if err != nil {
		return r, err
	}
	req.Close = true
	r.began = time.Since(testsBegan)
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	r.body, err = io.ReadAll(resp.Body)
	r.took, r.status = time.Since(testsBegan)-r.began, resp.StatusCode
	if text := resp.Header.Get(demodb.HeaderValid); text != "" {
		ms, bad := strconv.ParseUint(text, 10, 31)
		r.valid, err = time.Duration(ms)*time.Millisecond, errors.Join(err, bad)
	}
	return r, err
}

// readWhenResumed sends reads to a stopped node, so that it finds them when it continues.
// Then it resumes the node and returns the answers that came.
func (n *nodes) readWhenResumed(id protocol.NodeID, path string, reads int) []response {
	n.t.Helper()
	var answers []response
	var lock sync.Mutex
	var sent, done sync.WaitGroup
	sent.Add(reads)
	for range reads {
		ctx := httptrace.WithClientTrace(within(n.t, patience), &httptrace.ClientTrace{
			WroteRequest: func(httptrace.WroteRequestInfo) { sent.Done() }})
		done.Go(func() {
			if r, err := n.ask(ctx, id, http.MethodGet, path, ""); err == nil {
				lock.Lock()
				defer lock.Unlock()
				answers = append(answers, r)
			}
		})
	}
	sent.Wait()
	n.must(n.Resume(id))
	done.Wait()
	return answers
}

// putKey commits a key of the replicated state through a node.
func (n *nodes) putKey(id protocol.NodeID, key, value string) {
	n.t.Helper()
	r, err := n.ask(within(n.t, patience), id, http.MethodPut, "/v1/kv/"+key+"?timeout=30s", value)
	if err != nil || r.status != http.StatusOK {
		n.t.Fatalf("writing %s: %v, status %d: %s", key, err, r.status, r.body)
	}
}

// sendRaw sends text to the API of node 1, on a connection that stays open and unread
// until the test ends.
func (n *nodes) sendRaw(text string) {
	n.t.Helper()
	conn, err := net.Dial("tcp", n.Node(1).APIAddr)
	n.must(err)
	n.t.Cleanup(func() { _ = conn.Close() })
	_, err = io.WriteString(conn, text)
	n.must(err)
}
