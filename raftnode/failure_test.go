package raftnode

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/logstore"
)

func TestNodeThatCannotStoreItsTermFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n, err := Open(1, 3, dir, WithElectionTimeout(time.Hour))
		must(t, err)
		must(t, n.Err())
		must(t, n.store.Close())
		delivered := n.Deliver(Message{From: 2, To: 1, VoteRequest: &VoteRequest{RPCHeader: header(2), Term: 5}})
		<-n.Done()
		if m, open := <-n.Messages(); open || n.Term() != 0 {
			t.Errorf("in term %d it has sent %+v", n.Term(), m)
		}
		_, proposed := n.Propose(t.Context(), command.Noop{})
		for _, err := range []error{delivered, proposed, n.Err(), n.Close()} {
			if !errors.Is(err, ErrFailed) || !errors.Is(err, logstore.ErrClosed) {
				t.Errorf("got %v, want the failure", err)
			}
		}
		must(t, open(t, 1, 3, dir).Err())
	})
}
