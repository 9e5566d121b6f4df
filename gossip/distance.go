package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// answerTrips is how many round trips a probe waits for its answer, besides half an interval. Only an answer in
	// that time brings a heartbeat.
	answerTrips = 2
	// probeTrips is how many it waits in all, besides an interval. It asks through other nodes and over TCP meanwhile.
	probeTrips = answerTrips + 3
)

// distance returns the round trip that probes have to allow for, 0 if half of their usual wait is enough.
func (g *Gossip) distance() time.Duration {
	if g.config.RoundTrip == nil {
		return 0
	}
	if trip := g.config.RoundTrip(); trip > g.config.Interval/4 {
		return trip
	}
	return 0
}

// outOfReach reports whether the answer of the farthest node takes most of the time that a probe waits for it.
func (g *Gossip) outOfReach() bool {
	return g.distance() > g.config.Interval/4+time.Duration(g.reach.Load())*3/2
}

// followDistance replaces memberlist if the farthest node is out of its reach, or has been within half of that for a
// long time. The waits of a running memberlist cannot be changed.
//
// The other nodes notice nothing: this one does not leave, and its packets wait in the transport.
func (g *Gossip) followDistance() {
	if 2*g.distance() >= time.Duration(g.reach.Load()) {
		g.needed = time.Now()
	}
	if !g.outOfReach() && time.Since(g.needed) < pace.Memory {
		return
	}
	others := g.view.endpoints()
	delete(others, g.endpoint.String())
	if err := g.replaceList(); err != nil {
		g.logger.Error("cannot restart gossip for another distance", "error", err)
		return
	}
	g.logger.Debug("probes allow for another distance", "round_trip", time.Duration(g.reach.Load()))
	g.join(slices.Collect(maps.Keys(others)))
	for _, id := range g.view.endAwait() {
		g.lost(id)
	}
}

func (g *Gossip) replaceList() error {
	g.announce.Lock()
	defer g.announce.Unlock()
	if g.ctx.Err() != nil {
		return nil
	}
	g.member = false
	g.retired.Store(true)
	_ = g.list.Load().Shutdown() // it returns only nil
	g.view.await()
	return g.startAt(g.endpoint)
}

// await marks the other nodes that are alive. They stay so until endAwait.
func (v *view) await() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, m := range v.nodes {
		m.awaited = m.Alive && !m.Local
	}
}

// endAwait takes the marked nodes that have not joined since for dead, and returns them.
func (v *view) endAwait() (dead []protocol.NodeID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, m := range v.nodes {
		if m.awaited {
			m.Alive, m.awaited = false, false
			dead = append(dead, id)
		}
	}
	return dead
}
