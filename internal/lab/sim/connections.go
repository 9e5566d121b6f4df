package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// These follow internal/transport and the node's use of it.
const (
	// secureTrips is the round trips of a dial: TCP and TLS.
	secureTrips = 2
	// greetedTrips is the same for the messages of the driver, which also exchange a greeting.
	greetedTrips = secureTrips + 1
	// messageIdle is the time after which an idle connection for such messages is closed.
	messageIdle = pace.PatienceLong
	// raftPool is how many idle connections Raft keeps for each peer. It does not close them.
	raftPool = 3
	// warmCalls and raftSpares are how many connections a node opens ahead, for messages and for Raft.
	warmCalls, raftSpares = 4, 2
	// raftTrips is how many round trips Raft waits besides rpcTimeout.
	raftTrips = 4
)

// messageBytes is the size of a message without its entries or records, and recordBytes that of a record of the model
// database.
const messageBytes, recordBytes = 100, 200

// pool holds the idle connections of a process. Only runs with a layout have connections. Each carries one call at a
// time, and a call that finds none dials.
type pool struct {
	mu   sync.Mutex
	idle []connection // the newest is last
}

// connection is an idle connection to a service of a process.
type connection struct {
	there   *process
	service service
	since   time.Time
}

// spareService marks the connections that are ready for Raft, and that it has not used yet.
const spareService = raftService + 1

// count returns the number of idle connections to a service of a process.
func (p *pool) count(there *process, s service) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.idle {
		if c.there == there && c.service == s && !c.closed() {
			n++
		}
	}
	return n
}

func (c connection) closed() bool {
	return c.there.isDead() || c.service == haService && time.Since(c.since) > messageIdle
}

// dialAhead follows a regular dial of a node. If the node has accepted it, the process keeps that connection unless it
// has enough, and dials spare ones for Raft. Otherwise it closes those.
func (p *process) dialAhead(to protocol.NodeID, accepted bool) {
	there := p.c.running(to)
	if !accepted || there == nil {
		for p.pool.take(to, spareService) {
		}
		return
	}
	ahead := func(s service, trips, want int) {
		p.c.tasks.Go(func() {
			if p.handshake(nil, to, haService, trips, pace.Near.Work()) == nil && p.pool.count(there, s) < want {
				p.pool.keep(there, s)
			}
		})
	}
	if p.pool.count(there, haService) < warmCalls {
		ahead(haService, greetedTrips-secureTrips, warmCalls)
	}
	for range raftSpares - p.pool.count(there, spareService) {
		ahead(spareService, secureTrips, raftSpares)
	}
}

// raftTimeout returns how long Raft waits for a dial of a node, or for its answer.
func (p *process) raftTimeout(to protocol.NodeID) time.Duration {
	return rpcTimeout + raftTrips*p.meter.Trip(to)
}

// take removes the newest connection to a service of a node, and reports whether there was one.
func (p *pool) take(to protocol.NodeID, s service) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = slices.DeleteFunc(p.idle, connection.closed)
	for i, c := range slices.Backward(p.idle) {
		if c.there.id == to && c.service == s {
			p.idle = slices.Delete(p.idle, i, i+1)
			return true
		}
	}
	return false
}

// keep adds a connection to a process, unless that is nil or Raft has enough.
func (p *pool) keep(there *process, s service) {
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := 0
	for _, c := range p.idle {
		if c.there == there && c.service == s {
			kept++
		}
	}
	if there != nil && (s != raftService || kept < raftPool) {
		p.idle = append(p.idle, connection{there, s, time.Now()})
	}
}

// callUntil sends a request of a size on an idle or a new connection; see exchange. A call without an answer closes
// its connection.
func callUntil[A any](ended <-chan struct{}, from *process, to protocol.NodeID, s service, timeout time.Duration,
	request parcel, serve func(*process) (A, error)) (A, error) {
	if from.c.links == nil {
		return exchange(ended, from, to, s, timeout, request, serve)
	}
	began := time.Now()
	if err := from.connect(ended, to, s, timeout); err != nil {
		return *new(A), err
	}
	if s != raftService { // Raft's timeout begins anew after the dial
		timeout -= time.Since(began)
	}
	answer, err := exchange(ended, from, to, s, timeout, request, serve)
	if !errors.Is(err, errTimedOut) && !errors.Is(err, errUnreachable) {
		from.pool.keep(from.c.running(to), s)
	}
	return answer, err
}

// connect takes an idle connection to a service of a node, or dials one.
func (p *process) connect(ended <-chan struct{}, to protocol.NodeID, s service, timeout time.Duration) error {
	switch {
	case p.c.links == nil || p.pool.take(to, s) || s == raftService && p.pool.take(to, spareService):
		return nil
	case s == raftService:
		return p.handshake(ended, to, s, secureTrips, p.raftTimeout(to))
	case s != haService:
		return p.handshake(ended, to, s, secureTrips, timeout)
	}
	// The dial outlasts a hasty caller, and a later call gets the connection.
	dialed, left := make(chan error), make(chan struct{})
	defer close(left)
	p.c.tasks.Go(func() {
		err := p.handshake(nil, to, s, greetedTrips, pace.Near.Work())
		select {
		case dialed <- err:
		case <-left:
			if err == nil {
				p.pool.keep(p.c.running(to), s)
			}
		}
	})
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case err := <-dialed:
		return err
	case <-timer.C:
	case <-ended:
	}
	return errTimedOut
}

// open dials a connection for the caller alone. Its last round trip calls accept at the other node.
func open[A any](ctx context.Context, from *process, to protocol.NodeID, s service,
	accept func(*process) (A, error)) (A, error) {
	if err := from.handshake(ctx.Done(), to, s, secureTrips-1, time.Hour); err != nil {
		return *new(A), err
	}
	return exchange(ctx.Done(), from, to, s, time.Hour, parcel{}, accept)
}

// handshake takes the round trips that open a connection. Without a layout it takes none.
func (p *process) handshake(ended <-chan struct{}, to protocol.NodeID, s service, trips int,
	timeout time.Duration) error {
	if p.c.links == nil {
		return nil
	}
	deadline := time.Now().Add(timeout)
	for i := range trips {
		began := time.Now()
		if _, err := exchange(ended, p, to, s, time.Until(deadline), parcel{syn: i == 0},
			func(*process) (any, error) { return nil, nil }); err != nil {
			return err
		}
		if i == secureTrips-1 && s != gossipService {
			p.meter.Guess(to, time.Since(began))
		}
	}
	return nil
}

// parcelOf returns the parcel that carries a request or an answer.
func parcelOf(message any) parcel {
	bytes := messageBytes
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		for _, entry := range m.Entries {
			bytes += len(entry.Data)
		}
	case *raft.InstallSnapshotRequest:
		bytes += int(m.Size)
	case protocol.ForwardRequest:
		bytes += len(m.Payload)
	case protocol.ForwardReply:
		bytes += len(m.Payload)
	case []record:
		bytes += len(m) * recordBytes
	}
	return parcel{bytes: bytes}
}
