package consensus

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// A follower has two entries of a deposed leader. The next leader has only the first, and has committed
// another one in place of the second. Its short request must not commit the follower's second entry.
func TestShortRequestCommitsNoStaleTail(t *testing.T) {
	for _, mutant := range []bool{false, true} {
		inCluster(t, 3, func(t *testing.T, all []*member) {
			sender, follower := all[2], all[1]
			synctest.Wait()
			last, term := follower.raft.LastIndex(), follower.raft.CurrentTerm()
			data, _ := command.Encode(command.Noop{})
			shared := &raft.Log{Index: last + 1, Term: term + 1, Data: data}
			stale := &raft.Log{Index: last + 2, Term: term + 1, Data: data}
			for _, request := range []*raft.AppendEntriesRequest{
				{Term: term + 1, Entries: []*raft.Log{shared, stale}},
				{Term: term + 2, Entries: []*raft.Log{shared}, LeaderCommitIndex: stale.Index},
			} {
				request.RPCHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
				request.PrevLogEntry, request.PrevLogTerm = last, term
				if mutant { // Raft gets the request as it was sent
					follower.trans.hand(raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)})
				} else if err := sender.inner.AppendEntries("", follower.inner.LocalAddr(), request,
					new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
			want := shared.Index
			if mutant {
				want = stale.Index
			}
			if got := follower.fsm.Applied(); got != want {
				t.Errorf("mutant: %v: applied up to entry %d, want %d", mutant, got, want)
			}
		})
	}
}
