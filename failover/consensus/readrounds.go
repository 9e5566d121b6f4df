package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// readRounds lets concurrent reads share one confirmation of the leadership. The reads that arrive during a round
// form the next one. A read joins only a round that has not begun, so it gets an index that its own call could
// have returned.
type readRounds struct {
	mu   sync.Mutex
	last *readRound
}

type readRound struct {
	begun bool          // under readRounds.mu
	done  chan struct{} // closed when index and err are set
	index uint64
	err   error
}

// together returns the result of a call of confirm that begins after its own call. Errors are not shared, because
// they may come from the context of another read.
func (s *readRounds) together(ctx context.Context, confirm func(context.Context) (uint64, error)) (uint64, error) {
	s.mu.Lock()
	last := s.last
	if last != nil && !last.begun {
		s.mu.Unlock()
		select {
		case <-last.done:
			if last.err == nil {
				return last.index, nil
			}
		case <-ctx.Done():
		}
		return confirm(ctx)
	}
	r := &readRound{done: make(chan struct{})}
	s.last = r
	s.mu.Unlock()

	if last != nil {
		last.awaitEnd(ctx)
	}
	s.mu.Lock()
	r.begun = true
	s.mu.Unlock()
	r.index, r.err = confirm(ctx)
	close(r.done)
	return r.index, r.err
}

// awaitEnd waits for the end of the round, but only briefly, because it may have no quorum.
func (r *readRound) awaitEnd(ctx context.Context) {
	select {
	case <-r.done: // a lone reader needs no timer
	default:
		select {
		case <-r.done:
		case <-ctx.Done():
		case <-time.After(pace.PollBusy / 4):
		}
	}
}
