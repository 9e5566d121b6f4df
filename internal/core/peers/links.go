package peers

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// A node opens a new connection to each other voter every dialInterval, and every redialInterval to one that
	// has not accepted the last.
	dialInterval   = 4 * Interval
	redialInterval = pace.Poll
)

// sizer is implemented by Peers that can try a link with small packets and with large ones. Neither attempt needs more
// of the other node than its open port.
type sizer interface {
	TrySmall(context.Context, protocol.NodeID) error
	TryLarge(context.Context, protocol.NodeID) error
}

// link is what this node knows about the network between it and another one.
type link struct {
	dials plan.Dials
	// suspect means that large packets were dropped in the last check. One lost packet can look the same.
	suspect   bool
	blackHole bool // they were dropped in two checks in a row
}

// linkChecks finds firewalls and MTU black holes. Each check runs by itself, so one link holds up no other.
type linkChecks struct {
	tracker *Tracker
	due     time.Time
	tasks   sync.WaitGroup

	dialing, probing sync.Map // the nodes whose checks are under way
}

// round begins the checks that are due at a round of the exchange.
func (l *linkChecks) round(ctx context.Context) {
	if time.Until(l.due) > Interval/2 {
		return
	}
	l.due = time.Now().Add(dialInterval)
	t := l.tracker
	begin := func(running *sync.Map, id protocol.NodeID, check func(context.Context, protocol.NodeID)) {
		if _, runs := running.LoadOrStore(id, nil); !runs {
			l.tasks.Go(func() {
				defer running.Delete(id)
				check(ctx, id)
			})
		}
	}
	s, others := t.Snapshot(), t.cfg.Others()
	for _, id := range s.where(func(*Record) bool { return true }) {
		if t.cfg.Dial != nil {
			begin(&l.dialing, id, t.dial)
		}
		// Reports and handshakes are large, so only a link that fails otherwise can be a black hole.
		if r := s.Of(id); (r.Silent || r.link.dials.Closed()) && slices.Contains(others, id) && !t.Removed(id) {
			begin(&l.probing, id, t.probe)
		} else if r.link.suspect {
			t.update(id, func(r *Record) { r.link.suspect, r.link.blackHole = false, false })
		}
	}
}

// dial opens a new connection to a node. It tries again for as long as that fails, and the node is a voter that lives.
func (t *Tracker) dial(ctx context.Context, id protocol.NodeID) {
	for slices.Contains(t.cfg.Voters(), id) && t.Snapshot().Of(id).counts(time.Now(), t.lastSignOfLife(id)) {
		attempt, cancel := context.WithTimeout(ctx, t.dialTimeout(id))
		err := t.cfg.Dial(attempt, id)
		if cancel(); err == nil {
			break
		}
		alive := t.lastSignOfLife(id)
		t.update(id, func(r *Record) { r.link.dials.Observe(time.Now(), false, alive) })
		if !upkeep.Pause(ctx, pace.Next(t.cfg.Calls.Local, redialInterval)) {
			break
		}
	}
	if t.Snapshot().Of(id).link.dials.Failing() {
		t.update(id, func(r *Record) { r.link.dials = plan.Dials{} })
	}
}

// dialTimeout returns how long an attempt may take, with time for one lost packet.
func (t *Tracker) dialTimeout(id protocol.NodeID) time.Duration {
	return t.cfg.Calls.Distance(id).Answer() + pace.PatienceBrief
}

// lastSignOfLife returns when the last report or heartbeat of another node has arrived.
func (t *Tracker) lastSignOfLife(id protocol.NodeID) (last time.Time) {
	for _, s := range t.cfg.Health.Nodes() {
		if s.Node == id {
			last = s.LastSeen
		}
	}
	if other := t.Snapshot().Of(id).report; other != nil && other.At.After(last) {
		return other.At
	}
	return last
}

// probe finds out whether the link to a node drops large packets.
func (t *Tracker) probe(ctx context.Context, id protocol.NodeID) {
	sized, can := t.cfg.Calls.Peers.(sizer)
	if !can {
		return
	}
	drops := t.dropsLarge(ctx, sized, id)
	before, after := t.update(id, func(r *Record) { r.link.suspect, r.link.blackHole = drops, drops && r.link.suspect })
	if after.link.blackHole && !before.link.blackHole {
		t.cfg.Logger.Warn(findings.BlackHole(t.cfg.Calls.Local, id).Text)
	}
}

// dropsLarge reports whether large packets to or from a node hang, while small ones pass before and afterwards.
func (t *Tracker) dropsLarge(ctx context.Context, link sizer, id protocol.NodeID) bool {
	try := func(attempt func(context.Context, protocol.NodeID) error, limit time.Duration) (passes, hangs bool) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		err := attempt(ctx, id)
		deadline, _ := ctx.Deadline()
		return err == nil, err != nil && !time.Now().Before(deadline)
	}
	began := time.Now()
	if passes, _ := try(link.TrySmall, t.dialTimeout(id)); !passes {
		return false
	}
	// Such a link may never have been measured. Both attempts take two round trips.
	if _, hangs := try(link.TryLarge, t.dialTimeout(id)+2*time.Since(began)); !hangs {
		return false
	}
	passes, _ := try(link.TrySmall, t.dialTimeout(id))
	return passes
}
