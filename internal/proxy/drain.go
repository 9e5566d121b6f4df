package proxy

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// drainAttempt is how long open transactions may wait for their clients before a drain suspects a deadlock: a thread
	// of the application may have a transaction open on one connection, and wait for an answer on another.
	drainAttempt = 500 * time.Millisecond
	// drainRelease is how long all sessions run between two attempts.
	drainRelease = 100 * time.Millisecond
	// drainMargin is how long before the end of a drain the proxy stops sending requests. The round trip to the
	// primary is added twice: for the way of the announcement and of the request, and for a far commit.
	drainMargin = 100 * time.Millisecond
	// drainPoll is the time between two counts of the sessions that are not parked.
	drainPoll = time.Millisecond
)

// dials has how long the last two connections to a primary have taken to open.
type dials struct{ last, before atomic.Int64 }

func (d *dials) note(took time.Duration) { d.before.Store(d.last.Swap(int64(took))) }

// roundTrip returns the shorter time, because one lost packet adds a second to a dial.
func (d *dials) roundTrip() time.Duration { return time.Duration(min(d.last.Load(), d.before.Load())) }

// park holds new transactions until every session is idle and has its snapshot, or until the deadline.
func (p *Proxy) park(ctx context.Context, deadline time.Time, admit func(admission), parked func()) {
	began := time.Now()
	deadline = deadline.Add(-drainMargin - min(2*p.dials.roundTrip(), deadline.Sub(began)/2))
	for attempt := began; ; {
		busy, waitsForClient := p.census()
		if busy == 0 {
			p.metrics.drains.WithLabelValues("parked").Inc()
			p.log.Info("all sessions are parked", "took", time.Since(began).Round(time.Millisecond))
			parked()
			return
		}
		left := time.Until(deadline)
		if left <= 0 {
			admit(admitNone)
			p.metrics.drains.WithLabelValues("late").Inc()
			p.log.Warn("transactions have outlasted the drain, and end if the handover succeeds", "sessions", busy)
			<-ctx.Done() // the primary's own limit ends its wait, and requests in flight may finish until then
			return
		}
		if !waitsForClient {
			attempt = time.Now()
		} else if time.Since(attempt) > drainAttempt && left > 2*drainAttempt {
			admit(admitSingly)
			sleep(ctx, drainRelease)
			admit(admitOpen)
			attempt = time.Now()
		}
		if !sleep(ctx, drainPoll) {
			return
		}
	}
}

// census counts the sessions that are not parked, and reports whether one of them waits for its client.
func (p *Proxy) census() (busy int, waitsForClient bool) {
	busy = p.reads.vacatePrimary()
	for _, s := range p.sessions.all() {
		s.mu.Lock()
		if !s.ended && !s.replication && (!s.flow.idle() || s.needsSnapshot() || s.lingers()) {
			busy++
			waitsForClient = waitsForClient || s.flow.pending == 0 && !s.flow.idle() || s.lingers()
		}
		s.mu.Unlock()
	}
	return busy, waitsForClient
}
