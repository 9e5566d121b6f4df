package attach

import (
	"context"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/raftfuture"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// renewalsPerLease lets two renewals in a row fail without a gap in the lease.
const renewalsPerLease = 4

// lease keeps a guard open while Raft leads and commits.
//
// A committed barrier renews the lease, counted from its submission. An entry that a leader commits in its own term is
// in the log of every later leader at its election. So the renewal was submitted before that election, and a new leader
// that waits for one lease has outlasted it. This rests on Raft's safety alone, not on its timeouts, and so it holds
// through transfers and changes of voters.
//
// The guard's epoch is Raft's commit index at the opening. Unlike the term, that also rises when the same leader begins
// again, as after a failed transfer or a second Start.
type lease struct {
	raft            *raft.Raft
	guard           *fencing.Guard
	length, longest time.Duration
	log             hclog.Logger
	opened          chan struct{} // holds a value after the guard was opened

	mu        sync.Mutex
	suspended bool          // the guard stays closed
	due       time.Duration // when the next renewal is overdue, on the guard's clock; 0: Raft does not lead
}

// run follows Raft's state until ctx ends or Raft shuts down.
func (l *lease) run(ctx context.Context) {
	changed := make(chan raft.Observation, 1)
	observer := raft.NewObserver(changed, false, func(o *raft.Observation) bool {
		_, is := o.Data.(raft.RaftState)
		return is
	})
	l.raft.RegisterObserver(observer)
	defer l.raft.DeregisterObserver(observer)
	awaitChange := func() {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil && l.raft.State() != raft.Shutdown {
		term := l.raft.CurrentTerm()
		if !l.leadsIn(term) {
			awaitChange()
			continue
		}
		leading, end := context.WithCancel(ctx)
		var renewing sync.WaitGroup
		l.mu.Lock()
		l.due = l.guard.Now() + fencing.ExpiredAfter(l.longest) + l.length
		l.mu.Unlock()
		renewing.Go(func() { l.renew(leading, term) })
		renewing.Go(func() { l.warn(leading) })
		for ctx.Err() == nil && l.leadsIn(term) {
			awaitChange()
		}
		end()
		l.mu.Lock()
		l.guard.Close(raft.ErrNotLeader)
		l.due = 0
		l.mu.Unlock()
		renewing.Wait()
	}
}

// leadsIn reports whether Raft leads in a term that the caller has read before.
func (l *lease) leadsIn(term uint64) bool {
	return l.raft.State() == raft.Leader && l.raft.CurrentTerm() == term
}

// renew commits barriers in a term that this server has won, until ctx ends.
func (l *lease) renew(ctx context.Context, term uint64) {
	free := l.guard.Now() + fencing.ExpiredAfter(l.longest)
	for ctx.Err() == nil {
		sent := l.guard.Now()
		err := outcome(ctx, l.raft.Barrier(l.length))
		epoch := protocol.Epoch(l.raft.CommitIndex()) // before leadsIn, so that no later leader has raised it
		next := sent + l.length/renewalsPerLease
		if l.guard.Now() < free {
			next = min(next, free)
		} else if err == nil && l.leadsIn(term) {
			l.grant(ctx, epoch, sent+fencing.HeldFor(l.length))
		}
		pause(ctx, next-l.guard.Now())
	}
}

// grant extends the open epoch, or opens the given one.
func (l *lease) grant(ctx context.Context, epoch protocol.Epoch, until time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil { // the term has ended
		return
	}
	l.due = until
	if open, is := l.guard.Epoch(); is {
		l.guard.Extend(open, until)
	} else if !l.suspended && l.guard.Open(epoch) == nil {
		l.guard.Extend(epoch, until)
		select {
		case l.opened <- struct{}{}:
		default:
		}
	}
}

// overdue reports whether Raft leads and should have a lease by now, but has none. That includes a first lease.
func (l *lease) overdue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.due != 0 && !l.suspended && l.guard.Now() >= l.due
}

// warn logs each time that the lease becomes overdue, until ctx ends.
func (l *lease) warn(ctx context.Context) {
	for before := false; pause(ctx, l.length/renewalsPerLease); {
		now := l.overdue()
		if now && !before {
			l.log.Warn("the leader has no lease, so no job runs: check the disks, the network and the FSM", "lease", l.length)
		}
		before = now
	}
}

// suspend closes the guard, and keeps it closed until resume.
func (l *lease) suspend(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspended = true
	l.guard.Close(cause)
}

// resume lets the next renewal open a new epoch.
func (l *lease) resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspended = false
}

// outcome waits for a future until ctx ends. Raft answers none while its disk hangs, nor those that its shutdown finds
// in a queue.
func outcome(ctx context.Context, future raft.Future) error {
	ended := make(chan struct{})
	defer context.AfterFunc(ctx, func() { close(ended) })()
	err := raftfuture.EndingWith(ended, future).Error()
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// pause waits, and reports false if ctx ends first.
func pause(ctx context.Context, length time.Duration) bool {
	select {
	case <-time.After(length):
		return true
	case <-ctx.Done():
		return false
	}
}
