// Package readers tells the proxies what a read on this node would see, and when their sessions must leave.
package readers

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// readsEvery is the time between two states of Readers.Watch.
	readsEvery = 2 * pace.Poll
	// replayWait is how long Readers.Await waits for a position. Its caller asks again, perhaps for an earlier one.
	replayWait = pace.Poll
	// firstReplayPoll is the first pause of that wait. The pauses double up to pace.PollBusy.
	firstReplayPoll = 250 * time.Microsecond
)

// Readers serves the proxies that lead reads to this node's database. It does nothing while none asks, and is safe for
// concurrent use.
type Readers struct {
	db    failover.Readable // nil if the database is none
	drain time.Duration

	turn    chan struct{} // semaphore: one reading at a time; guards reading
	reading failover.Visibility

	mu       sync.Mutex
	begun    uint64         // readings so far
	stops    int            // planned stops that are under way
	watchers map[*byte]bool // the loops of Watch with parks; true: a stop waits for it
	changed  chan struct{}  // closed and replaced when stops or watchers change
}

// State is what a node tells those proxies.
type State struct {
	failover.Visibility
	Readable bool // the database implements failover.Readable
	Leaving  bool // a planned stop is under way
	Awaited  bool // it waits for the end of the loop that receives this state
}

// New returns the readers of a database. A drain of 0 means failover.DefaultDrainTimeout.
func New(db failover.Database, drain time.Duration) *Readers {
	r := &Readers{drain: cmp.Or(drain, failover.DefaultDrainTimeout), turn: make(chan struct{}, 1),
		watchers: map[*byte]bool{}, changed: make(chan struct{})}
	if r.db, _ = db.(failover.Readable); r.db != nil {
		r.db.UseVacate(r.vacate)
	}
	return r
}

// read returns a reading that has begun after the call. Concurrent callers share one, so that any number of them puts
// one query at a time on the database.
func (r *Readers) read(ctx context.Context) failover.Visibility {
	if r.db == nil {
		return failover.Visibility{}
	}
	r.mu.Lock()
	before := r.begun
	r.mu.Unlock()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return failover.Visibility{}
	}
	r.mu.Lock()
	stale := r.begun == before
	if stale {
		r.begun++
	}
	r.mu.Unlock()
	if stale {
		shared, cancel := context.WithTimeout(context.WithoutCancel(ctx), pace.PatienceBrief)
		defer cancel()
		r.reading, _ = r.db.Visible(shared) // the position is zero after an error, and the condition has the cause
	}
	return r.reading
}

// state completes a reading, and returns the channel of the next change.
func (r *Readers) state(v failover.Visibility, watcher *byte) (State, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return State{v, r.db != nil, r.stops > 0, r.stops > 0 && r.watchers[watcher]}, r.changed
}

// Await returns the present state. A replica first waits briefly until it has replayed up to a position.
func (r *Readers) Await(ctx context.Context, until protocol.Position) State {
	v, limit := r.read(ctx), time.Now().Add(replayWait)
	behind := func() bool { return r.db != nil && !v.Primary && v.Position.Compare(until) < 0 }
	for pause := firstReplayPoll; behind() && ctx.Err() == nil && time.Now().Before(limit); {
		select {
		case <-time.After(pause):
			v, pause = r.read(ctx), min(2*pause, pace.PollBusy)
		case <-ctx.Done():
		}
	}
	state, _ := r.state(v, nil)
	return state
}

// Watch returns the present state, and then another regularly and at each planned stop, until ctx ends. With parks, a
// stop waits for the end of the loop.
func (r *Readers) Watch(ctx context.Context, parks bool) iter.Seq[State] {
	return func(yield func(State) bool) {
		watcher := new(byte) // its address identifies this loop
		if parks {
			r.change(func() { r.watchers[watcher] = false })
			defer r.change(func() { delete(r.watchers, watcher) })
		}
		for {
			state, changed := r.state(r.read(ctx), watcher)
			if ctx.Err() != nil || !yield(state) {
				return
			}
			due := time.After(readsEvery)
			for now := state; now == state && due != nil; now, changed = r.state(state.Visibility, watcher) {
				select {
				case <-changed:
				case <-due:
					due = nil
				case <-ctx.Done():
					return
				}
			}
		}
	}
}

func (r *Readers) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	close(r.changed)
	r.changed = make(chan struct{})
}

// vacate implements failover.Vacate.
func (r *Readers) vacate(ctx context.Context) (reopen func()) {
	r.change(func() {
		r.stops++
		for watcher := range r.watchers {
			r.watchers[watcher] = true
		}
	})
	ctx, cancel := context.WithTimeout(ctx, r.drain)
	defer cancel()
	for ctx.Err() == nil {
		r.mu.Lock()
		awaits, changed := slices.Contains(slices.Collect(maps.Values(r.watchers)), true), r.changed
		r.mu.Unlock()
		if !awaits {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return func() { r.change(func() { r.stops-- }) }
}

// Close announces that the database stops for good. With wait, it returns when the proxies have taken their sessions
// away.
func (r *Readers) Close(wait bool) {
	if wait && r.db != nil {
		r.vacate(context.Background())
	} else {
		r.change(func() { r.stops++ })
	}
}
