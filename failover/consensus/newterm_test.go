package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm/command"
)

// proposing begins a proposal, and returns when it waits.
func (m *member) proposing(t *testing.T) <-chan error {
	noop, err := command.Encode(command.Noop{})
	must(t, err)
	outcome := make(chan error, 1)
	go func() {
		_, _, err := m.cons.Propose(bounded(t, 5*time.Second), noop)
		outcome <- err
	}()
	synctest.Wait()
	return outcome
}

func TestNewTermLeavesNoProposalInDoubt(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader := all[0]
		must(t, <-leader.proposing(t))
		answers := make(chan struct{})
		leader.valve.held.Store(&answers)
		earlier := leader.proposing(t)
		ended := make(chan error, 1)
		go func() { ended <- leader.cons.NewTerm(bounded(t, time.Second)) }()
		synctest.Wait()
		later := leader.proposing(t)
		close(answers)

		must(t, <-ended)
		if err := <-earlier; err != nil {
			t.Errorf("a proposal before the new term: %v", err)
		}
		if err := <-later; errors.Is(err, failover.ErrOutcomeUnknown) {
			t.Errorf("a proposal during the change of term: %v", err)
		}
	})
}

func TestNewTermOfALeaderThatCannotCommit(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader := all[0]
		must(t, <-leader.proposing(t))
		leader.valve.closed.Store(true)
		stuck := leader.proposing(t)
		ctx := bounded(t, 10*time.Millisecond)

		must(t, leader.cons.NewTerm(ctx))
		synctest.Wait()
		must(t, ctx.Err())
		if err := <-stuck; !errors.Is(err, failover.ErrOutcomeUnknown) {
			t.Errorf("a proposal that was not committed: %v", err)
		}
	})
}

func TestNewTermSparesASuccessor(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader, successor := all[0], all[1]
		must(t, <-leader.proposing(t))
		time.Sleep(100 * time.Millisecond)
		must(t, leader.cons.proposals.enter(t.Context(), nil, 0))
		ended := make(chan error, 1)
		go func() { ended <- leader.cons.NewTerm(t.Context()) }()
		synctest.Wait()
		must(t, successor.cons.Stand(t.Context()))

		must(t, <-ended)
		time.Sleep(100 * time.Millisecond)
		if now, _ := leader.cons.Leader(); now != successor.trans.local {
			t.Errorf("node %d leads, want node %d", now, successor.trans.local)
		}
	})
}
