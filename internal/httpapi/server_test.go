package httpapi

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// slowly serves a fake node in virtual time.
func slowly(t *testing.T, access *Access, f func(dial func() net.Conn, node *fakenode.Node)) {
	synctest.Test(t, func(t *testing.T) {
		node := newFake()
		l := fakenode.NewPipe()
		server := NewServer(serveWith(node, access), hclog.NewNullLogger())
		done := make(chan error, 1)
		go func() { done <- server.Serve(l) }()
		f(l.Dial, node)
		_ = server.Close()
		<-done
		time.Sleep(time.Second) // net/http needs half of that to close a connection
	})
}

// ends waits until the server closes the connection, and returns how long that took
// and what the server sent.
func ends(t *testing.T, conn net.Conn) (time.Duration, string) {
	t.Helper()
	start := time.Now()
	said, _ := io.ReadAll(conn)
	_ = conn.Close()
	return time.Since(start), string(said)
}

func TestSlowClients(t *testing.T) {
	everybody := NewAccess(nil, credentials.Tokens{})
	slowly(t, everybody, func(dial func() net.Conn, node *fakenode.Node) {
		// The client sends nothing.
		if took, said := ends(t, dial()); took > pace.Patience+time.Second || said != "" {
			t.Errorf("silence: %s, %q", took, said)
		}
		// The client sends a byte of the header per second.
		conn := dial()
		start := time.Now()
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		for _, c := range []byte("GET /v1/status HTTP/1.1\r\nHost: localhost\r\nX-A: aaaaaaaaaaaa\r\n\r\n") {
			if _, err := conn.Write([]byte{c}); err != nil {
				break
			}
			time.Sleep(time.Second)
		}
		_ = conn.Close()
		if took := time.Since(start); took > pace.Patience+2*time.Second {
			t.Errorf("a slow header: %s", took)
		}
		// The client sends a byte of the body per second. It gets an answer, and the
		// request has no effect.
		conn = dial()
		answer := make(chan string, 1)
		start = time.Now()
		go func() {
			said, _ := io.ReadAll(conn)
			answer <- string(said)
		}()
		_, _ = io.WriteString(conn, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n")
		for {
			if _, err := conn.Write([]byte("x")); err != nil {
				break
			}
			time.Sleep(time.Second)
		}
		said := <-answer
		_ = conn.Close()
		if took := time.Since(start); took > bodyTimeout+2*time.Second || !strings.HasPrefix(said, "HTTP/1.1 400") ||
			!strings.Contains(said, `"code":"bad_request"`) {
			t.Errorf("a slow body: %s, %q", took, said)
		}
		if len(node.Proposed) > 0 {
			t.Errorf("half a value was written: %v", node.Proposed)
		}
		// The client keeps the connection open without another request.
		conn = dial()
		_, _ = io.WriteString(conn, "GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n")
		if took, said := ends(t, conn); took > 2*pace.PatienceLong+time.Second || !strings.HasPrefix(said, "HTTP/1.1 200") {
			t.Errorf("idle: %s, %q", took, said)
		}
	})
}

// TestSlowAnswer checks that the deadline of the body does not apply to the answer.
func TestSlowAnswer(t *testing.T) {
	admin, _ := credentials.DeriveTokens([]byte(cluster))
	slowly(t, NewAccess([][]byte{[]byte(cluster)}, credentials.Tokens{}), func(dial func() net.Conn, node *fakenode.Node) {
		node.Wait = true
		for _, request := range []string{
			"PUT /v1/kv/a?timeout=50s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv",
			"POST /v1/switchover?timeout=50s HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n" +
				"Authorization: Bearer " + string(admin.Bytes()) + "\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
		} {
			conn := dial()
			start := time.Now()
			go func() { _, _ = io.WriteString(conn, request) }()
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil || resp.StatusCode != http.StatusGatewayTimeout || time.Since(start) != 50*time.Second {
				t.Errorf("after %s: %v, %v", time.Since(start), resp, err)
			}
			_ = conn.Close()
		}
	})
}

// TestStrangersBody checks that the server neither waits for nor keeps the body of a
// request without a token.
func TestStrangersBody(t *testing.T) {
	slowly(t, newTestAccess(), func(dial func() net.Conn, node *fakenode.Node) {
		conn := dial()
		start := time.Now()
		go func() {
			_, _ = io.WriteString(conn, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\nx")
		}()
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("%v, %v", resp, err)
		}
		_, _ = io.Copy(io.Discard, conn)
		if took := time.Since(start); took > bodyTimeout+time.Second {
			t.Errorf("the connection lasted %s", took)
		}
		_ = conn.Close()
	})
}

func TestLargeRequests(t *testing.T) {
	slowly(t, NewAccess(nil, credentials.Tokens{}), func(dial func() net.Conn, node *fakenode.Node) {
		for _, c := range []struct {
			name, request string
			want          int
		}{
			{"a value", "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 131073\r\n\r\n" +
				strings.Repeat("v", api.MaxValueLen+1), 413},
			{"a value in chunks", "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n20001\r\n" +
				strings.Repeat("v", api.MaxValueLen+1) + "\r\n0\r\n\r\n", 413},
			{"a promise", "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99999999999999\r\n" +
				"Expect: 100-continue\r\n\r\n", 413},
			{"a key", "PUT /v1/kv/" + strings.Repeat("k", api.MaxKeyLen+1) +
				" HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", 413},
			{"a header", "GET /v1/status HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("h", 40<<10) + "\r\n\r\n", 431},
			{"a JSON body", "POST /v1/nodes HTTP/1.1\r\nHost: localhost\r\nContent-Length: 65537\r\n\r\n" +
				strings.Repeat(" ", api.MaxRequestLen+1), 413},
			{"two lengths", "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nvv", 400},
			{"length and chunks",
				"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nTransfer-Encoding: chunked, chunked\r\n\r\nv",
				501},
			{"a star", "GET * HTTP/1.1\r\nHost: localhost\r\n\r\n", 404},
			{"everything", "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n", 404},
			{"a tunnel", "CONNECT evil.test:443 HTTP/1.1\r\nHost: localhost\r\n\r\n", 403},
			{"another method", "BREW /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n", 405},
		} {
			conn := dial()
			go func() { _, _ = io.WriteString(conn, c.request) }()
			in := bufio.NewReader(conn)
			resp, err := http.ReadResponse(in, nil)
			if err != nil || resp.StatusCode != c.want {
				t.Errorf("%s: %v, %v; want %d", c.name, resp, err, c.want)
			}
			_ = conn.Close()
		}
		if len(node.Proposed) > 0 {
			t.Errorf("proposed %d", len(node.Proposed))
		}
	})
}

type fakeConn struct {
	net.Conn
	from   net.Addr
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr       { return c.from }
func (c *fakeConn) Read(p []byte) (int, error) { return len(p), nil }
func (c *fakeConn) Close() error               { c.closed = true; return nil }

// TestTooManyConnections checks whose connection is closed for a new one.
func TestTooManyConnections(t *testing.T) {
	l := fakenode.NewPipe()
	limited := Listener(l)
	accept := func(ip string) (*fakeConn, net.Conn) {
		t.Helper()
		c := &fakeConn{from: &net.TCPAddr{IP: net.ParseIP(ip), Port: 1}}
		go l.Deliver(c)
		conn, err := limited.Accept()
		if err != nil {
			t.Fatal(err)
		}
		return c, conn
	}
	balancer, _ := accept("10.0.0.1")
	// Two addresses of one IPv6 network are one source.
	var flood []*fakeConn
	var conns []net.Conn
	for i := range MaxConns - 1 {
		c, conn := accept([]string{"2001:db8::1", "2001:db8::2"}[i%2])
		flood, conns = append(flood, c), append(conns, conn)
	}
	if _, err := conns[0].Read(make([]byte, 1)); err != nil { // now conns[1] is silent for longest
		t.Fatal(err)
	}
	closed := func() (which []int) {
		for i, c := range flood {
			if c.closed {
				which = append(which, i)
			}
		}
		return which
	}
	if n := closed(); n != nil {
		t.Errorf("closed below the limit: %v", n)
	}
	accept("10.0.0.2")
	accept("2001:db8::3")
	if n := closed(); !slices.Equal(n, []int{1, 2}) || balancer.closed {
		t.Errorf("closed for two new connections: %v, the balancer's: %v", n, balancer.closed)
	}
	_ = conns[5].Close()
	_ = conns[5].Close() // counts only once
	accept("10.0.0.2")
	if n := closed(); !slices.Equal(n, []int{1, 2, 5}) {
		t.Errorf("closed for a connection that took a free place: %v", n)
	}
	accept("10.0.0.2")
	if n := closed(); !slices.Equal(n, []int{1, 2, 3, 5}) {
		t.Errorf("closed for a connection above the limit: %v", n)
	}
}

// TestErrorsAreJSON checks that every error of the API is JSON.
func TestErrorsAreJSON(t *testing.T) {
	h := open(newFake())
	for _, c := range []struct {
		method, path string
		want         int
	}{
		{"GET", "/nothing", 404}, {"GET", "/v1", 404}, {"GET", "/v1/kv/", 400}, {"GET", "/v1/config/", 400},
		{"POST", "/v1/status", 405}, {"POST", "/", 405},
		{"PATCH", "/v1/kv/a", 405}, {"POST", "/v1/config/a", 405}, {"POST", "/health", 405}, {"PUT", "/v1/session", 405},
		{"POST", "/v1/events", 405},
		{"GET", "/v1/kv/a?stale=perhaps", 400}, {"GET", "/v1/kv/a?x=1", 400}, {"GET", "/v1/kv?limit=0", 400},
		{"GET", "/v1/kv?all=perhaps", 400}, {"GET", "/v1/events?after=x", 400},
		{"GET", "/v1/status?timeout=1", 400}, {"GET", "/v1/status?%zz", 400}, {"DELETE", "/v1/nodes/x", 400},
		{"POST", "/v1/nodes", 400},
		{"PUT", "/v1/kv/ha/x", 409}, {"PUT", "/v1/kv/%68a%2fx", 409}, {"DELETE", "/v1/kv/ha/x", 409},
	} {
		w := call(h, c.method, c.path, "")
		if w.Code != c.want || errorCode(t, w) == "" ||
			!strings.HasPrefix(w.Header().Get("Content-Type"), "application/json") {
			t.Errorf("%s %s: status %d, want %d: %s", c.method, c.path, w.Code, c.want, w.Body)
		}
		if c.want == 405 && w.Header().Get("Allow") == "" {
			t.Errorf("%s %s: no Allow", c.method, c.path)
		}
	}
}
