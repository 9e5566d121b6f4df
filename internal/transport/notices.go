package transport

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node that cannot start has no API, and takes no part in gossip. So before it ends, it tells the others why, as one
// JSON object on a connection of its own. Only people read such a notice. Earlier releases refuse the protocol.
const (
	alpnNotice = alpnPrefix + "notice"

	maxNoticeText = 1 << 10
	maxNoticeLen  = 8 * maxNoticeText // JSON takes up to six bytes for one
	maxNotices    = 256               // far more than a cluster has nodes
)

// Notice is why a node has not started.
type Notice struct {
	Node    protocol.NodeID `json:"node"`
	Cause   string          `json:"cause"`
	Damaged bool            `json:"damaged"` // its state has failed a checksum
	At      time.Time       `json:"-"`       // when the notice arrived
}

// SendNotice tells the nodes at some addresses. It gives up on those that do not answer soon, because the caller has an
// error to report.
func SendNotice(ctx context.Context, m *Mux, addrs []string, n Notice) {
	ctx, cancel := context.WithTimeout(ctx, m.distance(protocol.NoNode).Answer())
	defer cancel()
	deadline, _ := ctx.Deadline()
	n.Cause = strings.ToValidUTF8(n.Cause[:min(len(n.Cause), maxNoticeText)], "")
	var sending sync.WaitGroup
	for _, addr := range addrs {
		sending.Go(func() {
			conn, err := m.Dial(ctx, addr, alpnNotice)
			if err != nil {
				return
			}
			defer conn.Close()
			if conn.SetDeadline(deadline) == nil && json.NewEncoder(conn).Encode(n) == nil {
				_, _ = conn.Read(make([]byte, 1)) // the peer closes the connection when it has the notice
			}
		})
	}
	sending.Wait()
}

// Notices keeps the last notice of each node. The zero value is ready, and safe for concurrent use.
type Notices struct {
	mu   sync.Mutex
	last map[protocol.NodeID]Notice
}

// Receive takes notices until ctx ends.
func (all *Notices) Receive(ctx context.Context, m *Mux) {
	l := m.Stream(alpnNotice)
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		all.read(conn)
	}
}

func (all *Notices) read(conn net.Conn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(pace.Near.Answer())) // the notice travels right behind the handshake
	n := Notice{At: time.Now()}
	if json.NewDecoder(io.LimitReader(conn, maxNoticeLen)).Decode(&n) != nil {
		return
	}
	if certified := conn.(*peerConn).node; certified != protocol.NoNode && certified != n.Node {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.last == nil || len(all.last) >= maxNotices {
		all.last = map[protocol.NodeID]Notice{}
	}
	all.last[n.Node] = n
}

// All returns the last notice of each node, even if that has started since.
func (all *Notices) All() map[protocol.NodeID]Notice {
	all.mu.Lock()
	defer all.mu.Unlock()
	return maps.Clone(all.last)
}
