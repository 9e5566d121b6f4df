package consensus

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// leadAgain makes a sole voter the leader of the next term.
func (m *member) leadAgain(t *testing.T) {
	must(t, m.cons.NewTerm(t.Context()))
	time.Sleep(time.Second)
}

func TestEpochIsTheTermOfItsEntry(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, all []*member) {
		m := all[0]
		release, err := m.cons.proposals.hold(t.Context(), nil)
		must(t, err)
		result := make(chan error)
		go func() {
			_, err := m.cons.CommitNoop(t.Context())
			result <- err
		}()
		synctest.Wait()
		m.leadAgain(t)
		release()
		if err := <-result; !errors.Is(err, failover.ErrNotLeader) {
			t.Errorf("an entry that waited through an election: %v", err)
		}
	})
}

func TestRefusedForkIsAnError(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, all []*member) {
		fork := protocol.Fork{Epoch: lead(t, all[0]), NodeID: 1}
		must(t, all[0].cons.CommitFork(t.Context(), fork))
		fork.NodeID = 2
		if err := all[0].cons.CommitFork(t.Context(), fork); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("a second fork of the epoch: %v", err)
		}
	})
}

func TestEntryThatIsNotAppliedIsAnError(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, all []*member) {
		m, unknown := all[0], []byte(`"Unknown"`)
		if _, _, err := m.cons.Propose(t.Context(), unknown); err == nil || m.fsm.Halted() != nil {
			t.Errorf("an unknown command: %v; halted: %v", err, m.fsm.Halted())
		}
		must(t, m.raft.Apply(unknown, 0).Error())
		if _, err := m.cons.CommitNoop(t.Context()); err == nil {
			t.Error("a halted node has got an epoch")
		}
	})
}

func TestLeaderProvesItsTermFirst(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		m := all[0]
		time.Sleep(time.Second)
		if _, known := m.trans.replication.currentAt(); known {
			t.Error("current before it has applied a command of its term")
		}
		if _, err := m.cons.ReadIndex(t.Context()); err != nil || m.fsm.Applied() == 0 {
			t.Errorf("a read without a command of its term: %v", err)
		}
	})
}

func TestOutcomeOfATakenEntryIsUnknown(t *testing.T) {
	closed := make(chan error, 1)
	closed <- failover.ErrClosed
	for what, err := range map[string]error{
		"closed":          await(t.Context(), closed),
		"timed out":       await(bounded(t, 0), nil),
		"leadership lost": new(Consensus).translate(raft.ErrLeadershipLost),
	} {
		if !errors.Is(err, failover.ErrOutcomeUnknown) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestConditionWaitsForEarlierWrites(t *testing.T) {
	batch, err := command.Encode(command.KvBatch{Writes: []command.KvWrite{{Key: []byte("a")}, {Key: []byte("k")}}})
	must(t, err)
	for _, earlier := range [][]byte{put(t, "v"), batch} {
		inSettled(t, func(t *testing.T, leader, _ *member, _ []*member) {
			leader.storing.Store(int64(slowWrite))
			leader.cons.Submit(t.Context(), earlier)
			if _, err := leader.putIf(t.Context(), put(t, "first"), 0); !errors.Is(err, errDiffers) {
				t.Errorf("after %s: %v", earlier, err)
			}
		})
	}
}

// Each of the two checks is tested where the other one does not help.
func TestCheckedWriteStaysInItsTerm(t *testing.T) {
	inSettled(t, func(t *testing.T, m, _ *member, _ []*member) {
		past := m.raft.CurrentTerm() - 1
		_, _, err := m.cons.propose(t.Context(), proposal{data: put(t, "v"), term: past})
		if synctest.Wait(); !errors.Is(err, failover.ErrNotLeader) || m.raft.State() != raft.Leader {
			t.Errorf("before Raft: %v, and the node is %v", err, m.raft.State())
		}
		entry := m.nextEntry().Entries[0]
		entry.Extensions = binary.LittleEndian.AppendUint64([]byte(termMark), past)
		if err := m.trans.log.StoreLog(entry); !errors.Is(err, errOtherTerm) {
			t.Errorf("behind Raft: %v", err)
		}
	})
}

func TestFailedCheckOfAnEarlierTerm(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, all []*member) {
		_, _, err := all[0].cons.ProposeIf(t.Context(), put(t, "v"), func() error {
			all[0].leadAgain(t)
			return errDiffers
		})
		if !errors.Is(err, failover.ErrNotLeader) {
			t.Errorf("got %v", err)
		}
	})
}

// askedAt returns the index with which ChangeVoters has asked Raft, if it has.
func (m *member) askedAt(t *testing.T) (index uint64, asked bool) {
	_ = m.cons.ChangeVoters(t.Context(), m.cons.CommittedVoters,
		func(r *raft.Raft, at uint64, _ time.Duration) raft.IndexFuture {
			index, asked = at, true
			return r.GetConfiguration()
		})
	return index, asked
}

func TestVotersDuringAChange(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, all []*member) {
		leader.isolate(all)
		leader.raft.DemoteVoter(ServerID(follower.trans.local), 0, 0)
		synctest.Wait()
		if _, asked := leader.askedAt(t); asked {
			t.Error("a second change begins before the first is committed")
		}
	})
}

// Raft takes the index 0 for any configuration.
func TestChangeNamesItsConfiguration(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, _ *member, _ []*member) {
		if at, _ := leader.askedAt(t); at != 1 {
			t.Errorf("asked with the index %d, want 1", at)
		}
		leader.cons.changedAt.Store(0)
		if _, asked := leader.askedAt(t); asked {
			t.Error("asked without a known configuration")
		}
	})
}
