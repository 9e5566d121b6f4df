package proxy

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
)

const (
	// reconnectPause is the time between the failure of a stream and the next attempt.
	reconnectPause = 200 * time.Millisecond
	// enginePostgres is the only engine whose sessions can be read and restored.
	enginePostgres = "postgres"
)

var errStreamEnded = errors.New("the node has ended its stream")

// Node is a node's stream of states. *api.Client implements it.
type Node interface {
	WatchPrimary(ctx context.Context, parks bool) iter.Seq2[api.PrimaryState, error]
}

// admission says which requests may go to the server.
type admission uint8

const (
	// admitAll is the normal state.
	admitAll admission = iota
	// admitSingly lets a session have one request in flight. It holds between two attempts of a drain.
	admitSingly
	// admitOpen lets open transactions continue, one request at a time.
	admitOpen
	// admitNone holds everything, so that no commit is in doubt when the primary stops.
	admitNone
)

// view is what sessions know about the primary. It never changes: a new view replaces it.
type view struct {
	belief
	admission admission
	replica   bool            // the address is that of a replica, for a login
	reign     context.Context // ends when a later epoch begins
	resumed   uint64          // how often the admission has returned to admitAll
	replaced  chan struct{}
}

// takesLogins reports whether new connections go to the primary now.
func (v *view) takesLogins() bool { return v.address != "" && v.admission <= admitSingly }

// drain is one announced handover.
type drain struct {
	parked chan struct{} // closed when the sessions are parked, or the drain is over
	stop   context.CancelFunc
}

// feed turns the streams of the nodes into views.
type feed struct {
	log hclog.Logger
	// park runs during a drain until the sessions are parked. It changes the admission through admit.
	park    func(ctx context.Context, deadline time.Time, admit func(admission), parked func())
	changed func() // is called after each new view
	// also runs for each peer, as long as the feed follows it. It may be nil.
	also func(context.Context, *peer)

	view    atomic.Pointer[view]
	workers sync.WaitGroup

	mu       sync.Mutex
	tracker  *tracker
	drain    *drain
	endReign context.CancelFunc
}

func newFeed(log hclog.Logger) *feed {
	f := &feed{log: log, tracker: newTracker()}
	first := &view{belief: f.tracker.current, admission: admitOpen, replaced: make(chan struct{})}
	first.reign, f.endReign = context.WithCancel(context.Background())
	f.view.Store(first)
	return f
}

// start follows a peer until ctx ends, or the peer is stopped.
func (f *feed) start(ctx context.Context, p *peer) {
	var wanted context.Context
	wanted, p.stop = context.WithCancel(ctx)
	f.workers.Go(func() { f.follow(ctx, wanted, p) })
	if f.also != nil {
		f.workers.Go(func() { f.also(wanted, p) })
	}
}

// follow keeps a stream to one node open until wanted ends. A drain that the stream announces lasts beyond that.
func (f *feed) follow(ctx, wanted context.Context, p *peer) {
	if client, is := p.Node.(*api.Client); is {
		defer client.Close()
	} else if node, is := p.Node.(*remote); is {
		defer node.close()
	}
	for wanted.Err() == nil {
		err := f.read(ctx, wanted, p)
		if err == nil {
			continue
		}
		if !p.failing.Swap(true) {
			f.log.Warn("no news from a node; trying again", "error", err)
		}
		f.update(ctx, func(t *tracker) { t.lose(p) })
		sleep(wanted, reconnectPause)
	}
	if ctx.Err() == nil {
		f.update(ctx, func(t *tracker) { t.lose(p) })
	}
}

// read reads one stream. It returns no error if wanted has ended, or if it has closed the stream to report that the
// sessions are parked.
func (f *feed) read(ctx, wanted context.Context, p *peer) error {
	open, hangUp := context.WithCancel(wanted)
	defer hangUp()
	for state, err := range p.WatchPrimary(open, true) {
		if err != nil {
			return err
		}
		p.answered(state.Node)
		p.failing.Store(false)
		d := f.update(ctx, func(t *tracker) { t.hear(p, state, time.Now()) })
		if state.Awaited && d != nil {
			f.workers.Go(func() {
				select {
				case <-d.parked:
					hangUp()
				case <-open.Done():
				}
			})
		}
	}
	if open.Err() == nil {
		return errStreamEnded
	}
	return nil
}

// informant returns the peer that knows the cluster best, or nil, and reports whether that is the primary's node.
func (f *feed) informant() (_ *peer, primary bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.tracker.informant()
}

// update changes the tracker, and publishes the result. It returns the drain that is under way, if any.
func (f *feed) update(ctx context.Context, change func(*tracker)) *drain {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f.tracker)
	old := f.view.Load()
	next := view{belief: f.tracker.believe(time.Now()), admission: old.admission, reign: old.reign}
	if next.belief == old.belief {
		return f.drain
	}
	if f.drain != nil && (next.phase != api.PhaseDraining || next.epoch != old.epoch) {
		f.drain.stop()
		f.drain = nil
	}
	if next.epoch != old.epoch {
		defer f.endReign() // after the new view is published
		next.reign, f.endReign = context.WithCancel(context.Background())
	}
	switch {
	case next.phase == api.PhaseServing:
		next.admission = admitAll
	case next.phase != api.PhaseDraining:
		next.admission = max(next.admission, admitOpen)
	case f.drain == nil:
		next.admission = admitOpen
		f.beginDrain(ctx, next.deadline)
	}
	if next.phase != old.phase || next.epoch != old.epoch {
		f.log.Info("primary", "phase", next.phase, "epoch", uint64(next.epoch), "address", next.address)
	}
	f.publish(next)
	return f.drain
}

// beginDrain starts to park the sessions. The caller holds mu.
func (f *feed) beginDrain(ctx context.Context, deadline time.Time) {
	d := &drain{parked: make(chan struct{})}
	ctx, d.stop = context.WithCancel(ctx)
	f.drain = d
	admit := func(a admission) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if next := *f.view.Load(); f.drain == d && next.admission != a {
			next.admission = a
			f.publish(next)
		}
	}
	f.workers.Go(func() {
		parked := sync.OnceFunc(func() { close(d.parked) })
		defer parked()
		admit(admitOpen) // returns when the view of this drain is published
		f.park(ctx, deadline, admit, parked)
	})
}

// publish replaces the view. The caller holds mu.
func (f *feed) publish(next view) {
	old := f.view.Load()
	if next.resumed = old.resumed; next.admission == admitAll && old.admission != admitAll {
		next.resumed++
	}
	next.replaced = make(chan struct{})
	close(f.view.Swap(&next).replaced)
	f.changed()
}

// sleep waits for a time. It reports false if ctx has ended before.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
