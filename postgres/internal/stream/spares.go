package stream

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// spareLife is how long a spare connection waits for its use. An usher gives it at least pace.Patience for its login.
const spareLife = pace.Patience - pace.PatienceShort

// Spares dials the far nodes that may become primary while they still elect, because a dial takes three round trips.
// A spare connection has carried nothing, so no fence concerns it. Spares is safe for concurrent use.
type Spares struct {
	dial      Dialer
	distances *Distances
	life      context.Context
	end       context.CancelFunc
	running   sync.WaitGroup

	mu     sync.Mutex
	offers map[protocol.NodeID]chan net.Conn // each is closed when its connection is gone
}

// NewSpares returns spares for a dialer that needs no Peer.Address. The caller closes them.
func NewSpares(dial Dialer, distances *Distances) *Spares {
	s := &Spares{dial: dial, distances: distances, offers: map[protocol.NodeID]chan net.Conn{}}
	s.life, s.end = context.WithCancel(context.Background())
	return s
}

// Close closes the connections that nobody has taken.
func (s *Spares) Close() {
	s.mu.Lock()
	s.end()
	s.mu.Unlock()
	s.running.Wait()
}

// Prepare begins to dial a node, unless it is near or has a spare connection.
func (s *Spares) Prepare(node protocol.NodeID) {
	d, far := s.distances.To(node), s.distances.Far(node)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !far || s.offers[node] != nil || s.life.Err() != nil {
		return
	}
	offer := make(chan net.Conn)
	s.offers[node] = offer
	s.running.Go(func() {
		s.keep(node, d, offer)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.offers, node)
	})
}

// keep dials a node, and offers that connection for a while. After a failure it pauses, which delays the next attempt.
func (s *Spares) keep(node protocol.NodeID, d pace.Distance, offer chan<- net.Conn) {
	conn, err := s.dial.connect(s.life, Peer{Node: node}, d)
	if err != nil {
		close(offer)
		select {
		case <-time.After(pace.PatienceBrief):
		case <-s.life.Done():
		}
		return
	}
	defer close(offer)
	select {
	case offer <- conn:
		return
	case <-time.After(spareLife):
	case <-s.life.Done():
	}
	_ = conn.Close()
}

// Dial is a Dialer. It takes the spare connection to a node, also one that is still being dialed, or else dials.
func (s *Spares) Dial(ctx context.Context, to Peer) (net.Conn, error) {
	s.mu.Lock()
	offer := s.offers[to.Node]
	s.mu.Unlock()
	if offer != nil {
		select {
		case conn, there := <-offer:
			if there {
				return conn, nil
			}
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return s.dial(ctx, to)
}
