package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/aiondb/aiondb-ha/failover"
)

// Proposals wait for room in the order of their arrival. Urgent ones, of size 0, do not.
func TestProposalsWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProposals()
		enter := func(ctx context.Context, size int) chan error {
			entered := make(chan error, 1)
			go func() { entered <- p.enter(ctx, nil, size) }()
			synctest.Wait()
			return entered
		}
		if err := <-enter(t.Context(), 2*maxUnderWay); err != nil {
			t.Fatalf("an entry above the limit, alone: %v", err)
		}
		impatient, cancel := context.WithCancel(t.Context())
		late := enter(impatient, 1)
		first, second := enter(t.Context(), maxUnderWay), enter(t.Context(), 1)
		if err := <-enter(t.Context(), 0); err != nil {
			t.Fatalf("an urgent entry: %v", err)
		}
		cancel()
		if err := <-late; errors.Is(err, failover.ErrNoQuorum) || !errors.Is(err, context.Canceled) {
			t.Errorf("an entry that gave up: %v", err)
		}
		synctest.Wait()
		if len(first) > 0 || len(second) > 0 {
			t.Fatal("an entry was let in without room")
		}
		p.leave(2 * maxUnderWay)
		synctest.Wait()
		if len(first) != 1 || len(second) != 0 {
			t.Fatalf("with room for one: %d of the first, %d of the second", len(first), len(second))
		}
		p.leave(maxUnderWay)
		synctest.Wait()
		if len(second) != 1 {
			t.Error("the second entry still waits")
		}
	})
}
