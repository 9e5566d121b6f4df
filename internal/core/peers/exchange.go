package peers

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Interval is how often a node asks the others whether it is still a member, and how far they are.
const Interval = pace.PollSlow / 2

// removedInterval is how long a removed node is not asked again after it has not answered. It is asked at all because
// an operator may have recovered the cluster from its directory.
const removedInterval = pace.PatienceLong

// Exchange is the one loop that observes the other nodes, until ctx ends. While this node takes part in the cluster, it
// asks each of them for its introduction every Interval, and returns the answers as they come. A node is asked one
// question at a time. The loop also checks the links.
func (t *Tracker) Exchange(ctx context.Context) iter.Seq2[protocol.NodeID, Introduction] {
	return func(yield func(protocol.NodeID, Introduction) bool) {
		var q Inquiry[Introduction]
		defer q.Wait()
		links := linkChecks{tracker: t, due: time.Now().Add(pace.Next(t.cfg.Calls.Local, dialInterval))}
		defer links.tasks.Wait()
		ctx, end := context.WithCancel(ctx)
		defer end()
		open := map[protocol.NodeID]bool{}
		ask := func(id protocol.NodeID) {
			if !open[id] && t.cfg.Directory.Waits() == "" {
				open[id] = true
				q.Ask(ctx, id, t.cfg.Calls.Meter.Utmost(id), t.meet)
			}
		}
		for {
			for o := range q.Within(ctx, pace.Next(t.cfg.Calls.Local, Interval)) {
				if delete(open, o.Node); o.Err != nil {
					continue
				}
				if !yield(o.Node, o.Value) {
					return
				}
				if time.Since(o.Asked) > Interval || t.Snapshot().Of(o.Node).fresh {
					ask(o.Node) // it has missed a round, or is not measured yet
				}
			}
			if ctx.Err() != nil {
				return
			}
			others := t.worthAsking()
			for _, id := range others {
				ask(id)
			}
			t.cfg.Calls.Meter.Keep(slices.DeleteFunc(others, t.Removed))
			links.round(ctx)
		}
	}
}

// worthAsking returns the other nodes, without the removed ones that have not answered lately.
func (t *Tracker) worthAsking() []protocol.NodeID {
	known, seats := t.Snapshot(), t.seats.Load()
	return slices.DeleteFunc(slices.Clone(t.cfg.Others()), func(id protocol.NodeID) bool {
		s, changed := seats[id]
		return changed && s.Identity == "" && s.Lost.Epoch == 0 && known.now.Sub(known.Of(id).failed) < removedInterval
	})
}

// AskAll is one more round of the exchange. It returns the answers that come within timeout.
func (t *Tracker) AskAll(ctx context.Context, timeout time.Duration) map[protocol.NodeID]Introduction {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers, _ := AskEach(t.cfg.Calls.Local, t.worthAsking(), func(id protocol.NodeID) (Introduction, error) {
		return t.meet(ctx, id)
	})
	return answers
}

// Ask asks one node for its introduction, and notes its report. The node does not count as silent after a failure,
// because the caller may have had little time.
func (t *Tracker) Ask(ctx context.Context, id protocol.NodeID) (Introduction, error) {
	asked := time.Now()
	other, err := t.admit(ctx, id)
	if err == nil {
		own := t.arrival(id, asked)
		t.update(id, func(r *Record) { t.note(id, r, other.Readiness, own) })
	}
	return other, err
}

// meet is Ask for the regular questions. It remembers the outcome, and measures the round trip.
//
// The first answer of a series is not measured, because it has waited for a dial, or for a node that started or was
// frozen. Neither is one that overlaps with the last, so that one pause gives one long round trip, which Meter ignores.
func (t *Tracker) meet(ctx context.Context, id protocol.NodeID) (Introduction, error) {
	asked, before := time.Now(), t.Snapshot().Of(id).Contact
	other, err := t.admit(ctx, id)
	own, longSilence, removed := t.arrival(id, asked), t.cfg.Calls.Distance(id).Work(), t.Removed(id)
	deadline, _ := ctx.Deadline()
	t.update(id, func(r *Record) {
		overlaps := r.Contact != before
		r.noteWait(asked, own.now, deadline, err)
		if r.Silent = err != nil; r.Silent {
			if r.failed = own.now; own.now.Sub(r.Answered) > longSilence {
				t.cfg.Calls.Meter.Settle(id)
			}
			return
		}
		r.Answered, r.fresh, r.Introduction = own.now, before.Silent || asked.Sub(before.Answered) > longSilence, other
		if !r.fresh && !overlaps && !removed {
			t.cfg.Calls.Meter.Observe(id, own.roundTrip)
		}
		t.note(id, r, other.Readiness, own)
	})
	if err == nil && other.Readiness != nil && !own.deadToGossip { // without UDP, gossip carries no heartbeats
		t.cfg.Health.ObserveHeartbeat(own.now, other.Readiness.Heartbeat, 0)
	}
	return other, err
}

// arrival observes this node at the end of a question. It calls other parts, which an update must not do.
func (t *Tracker) arrival(id protocol.NodeID, asked time.Time) arrival {
	own := arrival{now: time.Now(), roundTrip: time.Since(asked), deadToGossip: slices.Contains(t.cfg.Health.Dead(), id)}
	own.applied, own.position = t.cfg.Progress()
	return own
}

// note passes a report to its record, with the distances that are measured by now.
func (t *Tracker) note(id protocol.NodeID, r *Record, other *Readiness, own arrival) {
	r.distance, own.farthest = t.cfg.Calls.Distance(id), t.cfg.Calls.Distance()
	if _, measured := t.cfg.Calls.Meter.Paths()[id]; measured {
		own.roundTrip = min(own.roundTrip, time.Duration(r.distance))
	}
	r.noteReport(other, own)
}
