package transport

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node refuses connections that are meant for another one, so that its answers to Raft never
// count twice. The secret alone does not tell the nodes apart.
func TestConnectionForAnotherNodeIsRefused(t *testing.T) {
	noLeaks(t)
	id := identity(t, "right")
	two, one := open(t, id, nil), open(t, id, nil)
	two.setNode(2)
	addr := []string{two.Addr().String()}
	l := two.Stream(ALPNRaft)
	t.Cleanup(func() { _ = l.Close() })
	for _, want := range []protocol.NodeID{2, protocol.NoNode} {
		conn, err := one.DialNode(t.Context(), want, addr, ALPNRaft)
		if err != nil {
			t.Fatalf("node %d: %v", want, err)
		}
		_ = conn.Close()
	}
	var wrong *WrongNodeError
	_, err := one.DialNode(t.Context(), 3, addr, ALPNRaft)
	if !errors.As(err, &wrong) || wrong.Want != 3 || wrong.Got != 2 {
		t.Errorf("node 2 was dialed as node 3: %v", err)
	}
}

// Gossip may name a wrong address. The configured one is tried after it, also if nobody answers
// at the first.
func TestNextAddressIsTried(t *testing.T) {
	noLeaks(t)
	id := identity(t, "right")
	one, two, three := open(t, id, nil), open(t, id, nil), open(t, id, nil)
	two.setNode(2)
	three.setNode(3)
	for _, m := range []*Mux{two, three} {
		l := m.Stream(ALPNRaft)
		t.Cleanup(func() { _ = l.Close() })
	}
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections, and never answers
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = silent.Close() })
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = closed.Close()
	good := two.Addr().String()
	for name, bad := range map[string]string{"nobody listens": closed.Addr().String(),
		"another node answers": three.Addr().String(), "nobody answers": silent.Addr().String()} {
		began := time.Now()
		conn, err := one.DialNode(within(t, patience), 2, []string{bad, good}, ALPNRaft)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got := conn.(*peerConn).dialed; got != good {
			t.Errorf("%s: connected to %s", name, got)
		}
		if took := time.Since(began); took > pace.Near.Work()/2 {
			t.Errorf("%s: connected after %v", name, took)
		}
		_ = conn.Close()
	}
	if _, err := one.DialNode(within(t, patience), 2, []string{three.Addr().String(), closed.Addr().String()},
		ALPNRaft); !errors.Is(err, ErrWrongNode) {
		t.Errorf("without a right address: %v", err)
	}
}
