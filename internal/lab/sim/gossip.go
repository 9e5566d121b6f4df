package sim

import (
	"errors"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// deadlyMisses is how many probes in a row a node misses before it is dead.
	deadlyMisses = 3
	// suspicionIntervals is for how many intervals a suspected node can still show that it lives.
	suspicionIntervals = 4
	// An answer may take answerTrips of the reach longer, and a node is dead deathTrips of it later.
	answerTrips, deathTrips = 2, 15
	// stateExchange is the time between two exchanges of the whole state, over a new connection.
	stateExchange = 10 * pace.PollSlow
)

// prober is the gossip of a process.
type prober struct {
	p      *process
	mu     sync.Mutex
	misses map[protocol.NodeID]int
}

// gossip asks the other nodes in turn for their heartbeats, one per interval, as memberlist does.
//
// With a layout an answer can take longer than half an interval and answerTrips. It then shows that the node lives, but
// memberlist drops its heartbeat.
func (p *process) gossip() {
	<-p.ready
	g := &prober{p: p, misses: map[protocol.NodeID]int{}}
	if p.c.links != nil {
		p.c.tasks.Go(g.exchangeStates)
	}
	for len(p.c.members()) > 1 {
		for _, m := range p.c.machines {
			if m.id == p.id || !m.member.Load() && p.c.running(m.id) == nil {
				continue
			}
			if errors.Is(p.sleep(stretch(settings.GossipInterval, p.permille)), errDead) {
				return
			}
			if p.c.links == nil {
				g.probe(m.id, settings.GossipInterval/2)
			} else {
				p.c.tasks.Go(func() { g.probe(m.id, suspicionIntervals*settings.GossipInterval+deathTrips*g.reach()) })
			}
		}
	}
}

// reach returns the round trip that gossip allows for.
func (g *prober) reach() time.Duration {
	if trip := g.p.meter.Trip(protocol.NoNode); trip > settings.GossipInterval/4 {
		return trip
	}
	return 0
}

// probe asks a node for its heartbeat, and waits for at most patience.
func (g *prober) probe(id protocol.NodeID, patience time.Duration) {
	p, began := g.p, time.Now()
	hb, err := exchange(nil, p, id, gossipService, patience, parcelOf(nil), func(there *process) (protocol.Heartbeat,
		error) {
		p.meet(there)
		return there.Driver.Heartbeat(), nil
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		if g.misses[id]++; g.misses[id] == deadlyMisses {
			p.Health.ObserveAlive(time.Now(), id, false)
		}
		return
	}
	if g.misses[id] >= deadlyMisses {
		p.Health.ObserveAlive(time.Now(), id, true)
	}
	g.misses[id] = 0
	if took := time.Since(began); p.c.links == nil || took <= settings.GossipInterval/2+answerTrips*g.reach() {
		p.Health.ObserveHeartbeat(time.Now(), hb, took)
	}
}

// exchangeStates exchanges heartbeats with all other nodes when the process starts, and then with one at a time.
func (g *prober) exchangeStates() {
	p, others := g.p, g.p.others()
	with := func(id protocol.NodeID) {
		patience := 2 * pace.Distance(g.reach()).Answer()
		if p.handshake(nil, id, gossipService, secureTrips, patience) != nil {
			return
		}
		own := p.Driver.Heartbeat()
		hb, err := exchange(nil, p, id, gossipService, patience, parcelOf(nil), func(there *process) (protocol.Heartbeat,
			error) {
			there.Health.ObserveHeartbeat(time.Now(), own, 0)
			return there.Driver.Heartbeat(), nil
		})
		if err == nil {
			p.Health.ObserveHeartbeat(time.Now(), hb, 0)
		}
	}
	for _, id := range others {
		p.c.tasks.Go(func() { with(id) })
	}
	for len(others) > 0 && p.sleep(stateExchange) == nil {
		with(others[p.c.net.intn(len(others))])
	}
}
