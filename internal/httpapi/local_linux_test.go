package httpapi

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// listen serves h as a node does, and returns the address.
func listen(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	server.Config, server.Listener = NewServer(h, hclog.NewNullLogger()), Listener(server.Listener)
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// runAs changes the user of the whole process, until the function that it returns is called.
func runAs(t *testing.T, uid int) (restore func()) {
	t.Helper()
	before := os.Geteuid()
	set := func(uid int) {
		for _, step := range []int{os.Getuid(), uid} {
			if err := syscall.Seteuid(step); err != nil {
				t.Error(err)
			}
		}
	}
	set(uid)
	return func() { set(before) }
}

// user returns a sender whose sockets belong to a user. It does not wait for the events of a stream.
func user(t *testing.T, addr string, uid int) sender {
	t.Helper()
	transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		defer runAs(t, uid)()
		return new(net.Dialer).DialContext(ctx, network, addr)
	}, DisableKeepAlives: true}
	return func(method, target, body string, header ...string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+target, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i+1 < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		answer, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		if strings.HasPrefix(answer.Header.Get("Content-Type"), asEvents) {
			return answer.StatusCode, ""
		}
		text, err := io.ReadAll(answer.Body)
		if err != nil {
			t.Fatal(err)
		}
		return answer.StatusCode, string(text)
	}
}

func TestOwnerNeedsNoToken(t *testing.T) {
	f, s, h := defaultNode(t)
	owner := user(t, listen(t, h), os.Geteuid())
	walk(t, f, s, owner, everyRoute)
	if _, body := owner("GET", "/v1/config", ""); !strings.Contains(body, archivePassword) || restricted(t, owner) {
		t.Errorf("the owner is restricted, and lists %s", body)
	}
	for _, name := range []string{"X-Forwarded-For", "forwarded", "X-Real-IP"} {
		checkStranger(t, f, s, owner, name, "127.0.0.1")
	}
}

func TestRoutesAsOtherUsers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can act as other users")
	}
	const nodeUser, stranger = 4711, 4712
	f, s, h := defaultNode(t)
	addr := listen(t, h)
	checkStranger(t, f, s, user(t, addr, nodeUser)) // the node is root's

	defer runAs(t, nodeUser)()
	checkStranger(t, f, s, user(t, addr, stranger))
	walk(t, f, s, user(t, addr, nodeUser), everyRoute)
	walk(t, f, s, user(t, addr, 0), everyRoute)
	const want = "this request needs root (sudo), the node's user (uid 4711) or the token from `aiondb-ha token --api`, " +
		"but it comes from uid 4712: "
	if _, body := user(t, addr, stranger)("POST", "/v1/discard", ""); !strings.Contains(body, want) {
		t.Errorf("the refusal is %s", body)
	}
}

func TestServerKnowsItsSocket(t *testing.T) {
	socket := new(net.TCPConn)
	conn := tls.Server(&limitedConn{Conn: socket}, nil)
	ctx := NewServer(nil, hclog.NewNullLogger()).ConnContext(t.Context(), conn)
	if got := ctx.Value(socketKey{}); got != socket {
		t.Errorf("the socket is a %T", got)
	}
}
