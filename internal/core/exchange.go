package core

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// inquiry asks other nodes without waiting for them, so that none holds up the answers of another. One goroutine uses
// it, and calls wait after the end of life. The zero value is ready.
type inquiry[T any] struct {
	findings chan finding[T]
	calls    sync.WaitGroup
}

// finding is the end of a question.
type finding[T any] struct {
	node   protocol.NodeID
	asked  time.Time
	answer T
	err    error
}

// ask begins a question to a node that answers from memory.
func (q *inquiry[T]) ask(life context.Context, id protocol.NodeID, at pace.Distance,
	call func(context.Context, protocol.NodeID) (T, error)) {
	if q.findings == nil {
		q.findings = make(chan finding[T])
	}
	o := finding[T]{node: id, asked: time.Now()}
	q.calls.Go(func() {
		ctx, cancel := context.WithTimeout(life, at.Answer())
		defer cancel()
		o.answer, o.err = call(ctx, id)
		select {
		case q.findings <- o:
		case <-life.Done():
		}
	})
}

// within returns the findings that arrive within d, also those of earlier questions.
func (q *inquiry[T]) within(life context.Context, d time.Duration) iter.Seq[finding[T]] {
	return func(yield func(finding[T]) bool) {
		for end := time.After(d); ; {
			select {
			case o := <-q.findings:
				if !yield(o) {
					return
				}
			case <-end:
				return
			case <-life.Done():
				return
			}
		}
	}
}

func (q *inquiry[T]) wait() { q.calls.Wait() }

// exchange asks each other node for its introduction every dismissalInterval, while this one takes part in the cluster.
// It returns the answers as they come. A node is asked one question at a time.
func (r *Roster) exchange() iter.Seq2[protocol.NodeID, introduction] {
	return func(yield func(protocol.NodeID, introduction) bool) {
		var q inquiry[introduction]
		defer q.wait()
		life, end := context.WithCancel(r.life)
		defer end()
		open := map[protocol.NodeID]bool{}
		ask := func(id protocol.NodeID) {
			if !open[id] && r.dir.waits() == "" {
				open[id] = true
				q.ask(life, id, r.cfg.Meter.Utmost(id), r.meet)
			}
		}
		for life.Err() == nil {
			for o := range q.within(life, pace.Next(r.cfg.Local, dismissalInterval)) {
				if delete(open, o.node); o.err != nil {
					continue
				}
				if !yield(o.node, o.answer) {
					return
				}
				if time.Since(o.asked) > dismissalInterval || r.lastContact(o.node).fresh {
					ask(o.node) // it has missed a round, or is not measured yet
				}
			}
			others := r.worthAsking()
			for _, id := range others {
				ask(id)
			}
			r.cfg.Meter.Keep(slices.DeleteFunc(others, r.removed))
		}
	}
}

// contact is how the questions to another node have ended.
type contact struct {
	answered, failed time.Time // the last time; zero: never
	silent           bool      // the last one has failed
	fresh            bool      // the last one has got the first answer of a series

	owed     time.Time     // when the first of the last ones that have all timed out was asked; zero: none has
	waited   time.Duration // the longest recent wait for an answer
	waitedAt time.Time
}

// noteWait takes the end of a question. The wait for an answer goes on through questions that time out.
func (c *contact) noteWait(asked, now, deadline time.Time, err error) {
	began := cmp.Or(c.owed, asked)
	if c.owed = (time.Time{}); err != nil && !now.Before(deadline) {
		c.owed = began
	}
	if err == nil && (now.Sub(began) >= c.waited || now.Sub(c.waitedAt) > plan.StallShown) {
		c.waited, c.waitedAt = now.Sub(began), now
	}
}

// waits returns the longest recent wait for an answer of each node.
func (r *Roster) waits() map[protocol.NodeID]time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	waits := map[protocol.NodeID]time.Duration{}
	for id, c := range r.contacts {
		if time.Since(c.waitedAt) <= plan.StallShown {
			waits[id] = c.waited
		}
	}
	return waits
}

func (r *Roster) lastContact(id protocol.NodeID) contact {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.contacts[id]
}

// silentSince returns, for each node that has answered before, when its next answer was due if that is over.
func (r *Roster) silentSince() map[protocol.NodeID]time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	since := map[protocol.NodeID]time.Time{}
	for id, c := range r.contacts {
		if due := c.answered.Add(dismissalInterval); !c.answered.IsZero() && time.Now().After(due) {
			since[id] = due
		}
	}
	return since
}

// meet is introduceTo for the regular questions. It remembers the outcome, and measures the round trip.
//
// The first answer of a series is not measured, because it has waited for a dial, or for a node that started or was
// frozen. Neither is one that overlaps with the last, so that one pause gives one long round trip, which Meter ignores.
func (r *Roster) meet(ctx context.Context, id protocol.NodeID) (introduction, error) {
	asked, before := time.Now(), r.lastContact(id)
	other, err := askIdentity(ctx, r.cfg.Peers, id)
	now, patience := time.Now(), r.distance(id).Work()
	err = r.admit(id, other, err)

	r.mu.Lock()
	c := r.contacts[id]
	overlaps := c != before
	deadline, _ := ctx.Deadline()
	c.noteWait(asked, now, deadline, err)
	if c.silent = err != nil; c.silent {
		c.failed = now
	} else {
		c.answered, c.fresh, r.met[id] = now, before.silent || asked.Sub(before.answered) > patience, other
	}
	r.contacts[id] = c
	r.mu.Unlock()

	if err != nil {
		if now.Sub(c.answered) > patience {
			r.cfg.Meter.Settle(id)
		}
		return other, err
	}
	if !c.fresh && !overlaps && !r.removed(id) {
		r.cfg.Meter.Observe(id, now.Sub(asked))
	}
	r.reported(id, other.Readiness, asked)
	if other.Readiness != nil && !slices.Contains(r.health.Dead(), id) { // without UDP, gossip carries no heartbeats
		r.health.ObserveHeartbeat(now, other.Readiness.Heartbeat, 0)
	}
	return other, nil
}
