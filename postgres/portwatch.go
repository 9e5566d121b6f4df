package postgres

import (
	"context"
	"fmt"
	"net"
	"time"
)

const (
	// portEvery is the pause between two connections of a replica's node to the primary's port for clients.
	portEvery = 2 * time.Second
	// maxMissedPorts is how many of them may fail in a row before a warning appears.
	maxMissedPorts = 2
)

// portWatch notices a firewall in front of a primary that works. WAL does not use the port for clients, and the
// primary's own node uses the Unix socket. Some networks never let nodes reach each other's port, so only a port that
// has accepted a connection before counts.
type portWatch struct {
	opened  map[string]bool // by address
	address string          // of the last attempt
	missed  int
}

// observe takes the result of an attempt to connect, and reports whether the port has been closed.
func (w *portWatch) observe(address string, err error) (closed bool) {
	if err == nil {
		if w.opened == nil {
			w.opened = map[string]bool{}
		}
		w.opened[address] = true
	}
	if err == nil || address != w.address {
		w.address, w.missed = address, 0
	}
	if err != nil && w.opened[address] {
		w.missed++
	}
	return w.missed >= maxMissedPorts
}

// watchPort connects to the primary's port while WAL arrives from that primary. It sends nothing, so PostgreSQL logs
// no error. The result is only a warning, because a rule that keeps out nodes but not clients looks the same.
func (m *monitor) watchPort(ctx context.Context) {
	now, warning := m.db.look(), ""
	if t := now.target; now.primacy == nil && t.named() && m.db.Condition().Fault == "" {
		conn, err := (&net.Dialer{Timeout: pingTimeout}).DialContext(ctx, "tcp", t.Address)
		if err == nil {
			conn.Close()
		}
		if m.port.observe(t.Address, err) {
			warning = fmt.Sprintf("the primary's port for clients, %s, no longer accepts connections from this node: "+
				"if clients are locked out too, correct the firewall, or run `aiondb-ha switchover`", t.Address)
		}
	} else {
		m.port.missed = 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closedPort = warning
}
