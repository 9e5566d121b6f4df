package consensus

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// slowLeader numbers its confirmations, and ends them when quorum is closed.
type slowLeader struct {
	rounds readRounds
	calls  atomic.Uint64
	quorum chan struct{}
	reads  sync.WaitGroup
}

// read begins a read that must return the number want, or an error if that is 0.
func (l *slowLeader) read(ctx context.Context, t *testing.T, want uint64) {
	l.reads.Go(func() {
		got, err := l.rounds.together(ctx, func(ctx context.Context) (uint64, error) {
			n := l.calls.Add(1)
			select {
			case <-l.quorum:
				return n, nil
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		})
		if got != want || (err != nil) != (want == 0) {
			t.Errorf("confirmation %d (%v), want %d", got, err, want)
		}
	})
	synctest.Wait()
}

func TestReadsShareOnlyALaterConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := slowLeader{quorum: make(chan struct{})}
		for _, want := range []uint64{1, 2, 2, 2} {
			l.read(t.Context(), t, want)
		}
		time.Sleep(pace.PollBusy / 2) // the second round begins although the first is stuck
		l.read(t.Context(), t, 3)
		close(l.quorum)
		l.reads.Wait()
	})
}

func TestReadsShareNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := slowLeader{quorum: make(chan struct{})}
		first, cancelFirst := context.WithCancel(t.Context())
		joined, cancelJoined := context.WithCancel(t.Context())
		l.read(t.Context(), t, 1)
		l.read(first, t, 0)
		l.read(joined, t, 0)
		l.read(t.Context(), t, 4)
		for _, cancel := range []func(){cancelJoined, cancelFirst} {
			cancel()
			synctest.Wait()
		}
		close(l.quorum)
		l.reads.Wait()
	})
}
