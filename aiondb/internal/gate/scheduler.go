package gate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

// recheckInterval is the time between two decisions while claims wait and nothing else changes.
const recheckInterval = schedule.Slice / 5

// owner is a session, or a prepared transaction with its name.
type owner struct {
	session  *session
	prepared string
}

// Scheduler lets the sessions of one server wait for their turns. It lives as long as that server, because statements
// and prepared transactions can outlast the Gate of an epoch.
type Scheduler struct {
	catalog  *reach.Catalog
	defining atomic.Int64  // sessions whose definitions the server may have, and the catalog not yet
	commits  atomic.Uint64 // counts the starts and ends of turns that commit

	mu       sync.Mutex
	schedule *schedule.Schedule[owner]
	waiting  map[owner]chan schedule.Mode
}

// NewScheduler returns the Scheduler of a server. Config.Confirm must bring the catalog up to date.
func NewScheduler(catalog *reach.Catalog) *Scheduler {
	return &Scheduler{catalog: catalog, schedule: schedule.New[owner](), waiting: map[owner]chan schedule.Mode{}}
}

// update changes the schedule, and wakes the sessions about which it decides.
func (s *Scheduler) update(change func(now time.Time)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	change(now)
	for _, d := range s.schedule.Decide(now) {
		s.waiting[d.Owner] <- d.Mode
		delete(s.waiting, d.Owner)
	}
}

// claim waits for a turn. It returns a *denial if the time runs out or the client cancels. It calls watch now and
// then.
func (s *Scheduler) claim(who *session, mode schedule.Mode, scope schedule.Scope, watch func()) (schedule.Mode, error) {
	o, decided := owner{session: who}, make(chan schedule.Mode, 1)
	who.claims.Store(true)
	s.update(func(now time.Time) {
		s.waiting[o] = decided
		s.schedule.Claim(o, mode, scope, now)
	})
	for {
		var recheck <-chan time.Time
		if len(decided) == 0 {
			recheck = time.After(recheckInterval)
		}
		select {
		case granted, ok := <-decided:
			if !ok {
				return granted, errCanceled
			} else if granted == schedule.Refused {
				return granted, errNoTurn
			}
			return granted, nil
		case <-recheck:
			watch()
			s.update(func(time.Time) {})
		case <-who.ctx.Done():
			s.cancel(who)
			return schedule.Refused, context.Cause(who.ctx)
		}
	}
}

// cancel ends the wait of a session, and reports whether it has waited.
func (s *Scheduler) cancel(who *session) (waited bool) {
	o := owner{session: who}
	s.update(func(time.Time) {
		if waited = s.waiting[o] != nil; waited {
			close(s.waiting[o])
			delete(s.waiting, o)
			s.schedule.EndTurn(o)
		}
	})
	return waited
}

func (s *Scheduler) lock(who *session) {
	who.claims.Store(true)
	s.update(func(now time.Time) { s.schedule.Lock(owner{session: who}, now) })
}

func (s *Scheduler) written(who *session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.schedule.Written(owner{session: who})
}

func (s *Scheduler) endTurn(who *session) {
	s.update(func(time.Time) { s.schedule.EndTurn(owner{session: who}) })
}

// leave records that the server runs nothing for a session. It costs a session without claims no lock.
func (s *Scheduler) leave(who *session) {
	if who.claims.Swap(false) {
		s.update(func(time.Time) { s.schedule.Leave(owner{session: who}) })
	}
}

// detach keeps the claims of a session's transaction under the name with which it is prepared.
func (s *Scheduler) detach(who *session, name string) {
	s.update(func(time.Time) { s.schedule.Share(owner{session: who}, owner{prepared: name}) })
}

// resolve records the end of a prepared transaction.
func (s *Scheduler) resolve(name string) {
	s.update(func(time.Time) { s.schedule.Leave(owner{prepared: name}) })
}
