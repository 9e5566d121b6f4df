package haproxy

import (
	"bufio"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const patience = time.Minute

// stage has three nodes behind HAProxy. Each answers with its number, and never ends a session.
type stage struct {
	*testing.T
	*Balancer
	primary, frozen atomic.Int64
	refused         [4]atomic.Int64 // probes of /primary, by node
}

func newStage(t *testing.T, edits ...string) *stage {
	s := &stage{T: t}
	var servers []Server
	for id := int64(1); id <= 3; id++ {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.answer(id, w, r) }))
		t.Cleanup(node.Close)
		servers = append(servers, Server{Data: node.Listener.Addr().String(), Probe: node.Listener.Addr().String()})
	}
	s.start(servers, edits...)
	s.await("HAProxy has asked all nodes", func() bool { // until then it takes them for healthy
		return min(s.refused[1].Load(), s.refused[2].Load(), s.refused[3].Load()) > 2
	})
	return s
}

// start runs HAProxy with the example, in which edits replace old texts by new ones.
func (s *stage) start(servers []Server, edits ...string) {
	t, example := s.T, s.TempDir()+"/example.cfg"
	text, err := os.ReadFile("../../../deploy/haproxy/haproxy.cfg")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(example, []byte(strings.NewReplacer(edits...).Replace(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	if s.Balancer, err = Start(example, t.TempDir(), servers); err != nil {
		if errors.Is(err, ErrNotInstalled) {
			t.Skip(err)
		}
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if log := s.Stop(); t.Failed() {
			t.Log(log)
		}
	})
}

func (s *stage) answer(id int64, w http.ResponseWriter, r *http.Request) {
	switch primary := s.primary.Load() == id; {
	case r.URL.Path == "/":
		fmt.Fprint(w, id)
	case s.frozen.Load() == id:
		<-r.Context().Done()
	case r.URL.Path == "/primary" && !primary:
		s.refused[id].Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/replica" && primary:
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (s *stage) await(what string, condition func() bool) {
	s.Helper()
	deadline := time.Now().Add(patience)
	for tick := time.Tick(10 * time.Millisecond); !condition(); {
		if (<-tick).After(deadline) {
			s.Fatalf("timed out waiting until %s", what)
		}
	}
}

// session connects until it reaches a node, or with 0 until HAProxy closes the connection.
func (s *stage) session(address string, node int64) (conn net.Conn) {
	s.Helper()
	s.await(fmt.Sprint("a connection leads to node ", node), func() bool {
		if conn != nil {
			conn.Close()
		}
		var err error
		conn, err = net.Dial("tcp", address)
		return err == nil && ask(conn) == node
	})
	s.Cleanup(func() { conn.Close() })
	return conn
}

// ask returns the node at the other end, or 0.
func ask(conn net.Conn) int64 {
	conn.SetDeadline(time.Now().Add(patience))
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: node\r\n\r\n")
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0
	}
	body, _ := io.ReadAll(answer.Body)
	id, _ := strconv.ParseInt(string(body), 10, 64)
	return id
}

//test:long
func TestSessionsSurviveAPause(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	for node := int64(1); node <= 3; node++ {
		s.primary.Store(node)
		conn := s.session(s.Primary, node)
		s.frozen.Store(node)
		s.session(s.Primary, 0)
		s.frozen.Store(0)
		s.session(s.Primary, node)
		if ask(conn) != node {
			t.Errorf("a session to node %d has ended, although no other node was primary", node)
		}
	}
}

// slowHandshake is longer than the time between two probes.
const slowHandshake = 130 * time.Millisecond

func TestSlowHandshakeDropsNoPrimary(t *testing.T) {
	t.Parallel()
	s, ca := &stage{T: t}, t.TempDir()+"/ca.pem"
	s.primary.Store(2)
	var servers []Server
	for id := int64(1); id <= 3; id++ {
		answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.answer(id, w, r) })
		data, probe := httptest.NewServer(answer), httptest.NewUnstartedServer(answer)
		probe.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			<-time.After(slowHandshake)
			return nil, nil
		}}
		probe.StartTLS()
		t.Cleanup(data.Close)
		t.Cleanup(probe.Close)
		os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: probe.Certificate().Raw}), 0o600)
		servers = append(servers, Server{Data: data.Listener.Addr().String(), Probe: probe.Listener.Addr().String(), CA: ca})
	}
	s.start(servers)
	s.await("HAProxy has asked the replicas", func() bool { return min(s.refused[1].Load(), s.refused[3].Load()) > 2 })
	s.session(s.Primary, 2)
	s.session(s.Replicas, 3)
}

//test:long
func TestSessionsEndWithANewPrimary(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.primary.Store(1)
	for _, next := range []int64{2, 3, 1, 3, 2, 1} { // every pair of nodes
		old := s.primary.Load()
		conn := s.session(s.Primary, old)
		s.frozen.Store(old)
		s.primary.Store(next)
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("node %d is primary, and a session to node %d continues: %v", next, old, err)
		}
	}
	s.session(s.Replicas, 3)
}

// One thread of HAProxy can choose the backend of the new primary before another has told that backend that the old
// primary is down. A rule that always chooses the backend holds that moment.
//
//test:long
func TestNoSessionReachesAServerThatOnlySignals(t *testing.T) {
	t.Parallel()
	for node := int64(1); node <= 3; node++ {
		s := newStage(t, "listen primary\n", fmt.Sprintf("listen primary\n    use_backend sessions%d\n", node))
		old, before := node%3+1, s.refused[node].Load()
		s.primary.Store(old)
		s.await("HAProxy has asked again", func() bool { return s.refused[node].Load() > before+3 })
		conn, err := net.Dial("tcp", s.Primary)
		if err != nil {
			t.Fatal(err)
		}
		if reached := ask(conn); reached != node {
			t.Errorf("the backend of node %d leads to node %d", node, reached)
		}
		conn.Close()
	}
}
