package core

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestClientsWriteNoReservedKeys(t *testing.T) {
	inRig(t, func(r *rig) {
		write := command.KvWrite{Key: []byte(fsm.ReservedPrefix + "x")}
		_, err := r.primary.Propose(r.Context(), write)
		r.refused(err, "reserved")
		_, err = r.primary.ProposeIf(r.Context(), write, 0)
		r.refused(err, "reserved")
		_, err = r.primary.Submit(r.Context(), write, nil)()
		r.refused(err, "reserved")
	})
}

func TestLaterCommandWaitsForEveryMember(t *testing.T) {
	inRig(t, func(r *rig) {
		batch := command.KvBatch{Writes: []command.KvWrite{{Key: []byte("k")}}}
		older := r.third.Roster.introduction()
		older.Commands = nil
		r.third.says(older)
		r.primary.peers.AskAll(r.Context(), time.Second)
		_, err := r.replica.Propose(r.Context(), batch)
		r.refused(err, "may not know")
		_, err = r.primary.proposer.Propose(r.Context(), batch, new(uint64(0)))
		r.refused(err, "may not know")
		r.third.answer.Store(nil)
		r.primary.peers.AskAll(r.Context(), time.Second)
		_, err = r.replica.Propose(r.Context(), batch)
		r.must(err)
	})
}

func TestWriteOfUnknownOutcomeIsNotRepeated(t *testing.T) {
	inRig(t, func(r *rig) {
		unknown := forwardReply(nil, errors.Join(failover.ErrOutcomeUnknown, failover.ErrClosed))
		for _, lost := range []error{nil, errInjected, failover.ErrNotLeader} {
			var sent atomic.Int64
			r.primary.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
				if request, is := m.(protocol.ForwardRequest); is && request.Kind == protocol.ForwardPropose {
					sent.Add(1)
				}
				return unknown, lost
			})))
			_, err := r.replica.Propose(r.Context(), command.Noop{})
			if !errors.Is(err, failover.ErrOutcomeUnknown) || sent.Load() != 1 {
				r.Errorf("sent %d times: %v", sent.Load(), err)
			}
		}
		r.halt()
		before := r.primary.Consensus.Raft().LastIndex()
		_, _ = r.primary.Propose(r.Context(), command.Noop{})
		_, _ = r.primary.Submit(r.Context(), command.KvWrite{Key: []byte("k")}, nil)()
		if n := r.primary.Consensus.Raft().LastIndex() - before; n != 2 {
			r.Errorf("two writes that were not applied have made %d entries", n)
		}
	})
}

func TestReadSeesEveryAcknowledgedWrite(t *testing.T) {
	inRig(t, func(r *rig) {
		write := command.KvWrite{Key: []byte("k")}
		r.replica.cut()
		_, err := r.primary.ProposeIf(r.Context(), write, 0)
		r.must(err)
		_, err = r.primary.ProposeIf(r.Context(), write, 0)
		r.refused(err, "revision")
		for _, h := range []*host{r.replica, r.primary} {
			h.cut()
			time.Sleep(time.Millisecond)
			ctx, cancel := context.WithTimeout(r.Context(), time.Second)
			_, _ = h.Read(ctx, fsm.Linearizable, func(*fsm.State) { r.Errorf("node %d reads while it is cut off", h.id) })
			cancel()
		}
	})
}

func TestDiskKeepsTermsAndVotes(t *testing.T) {
	inRig(t, func(r *rig) {
		store, err := jsonlstore.Open(r.TempDir())
		r.must(err)
		defer store.Close()
		d := disk.New(disk.Config{}, store, r.replica.Consensus)
		checked := &raft.Log{Index: 1, Term: 2, Extensions: binary.LittleEndian.AppendUint64([]byte("aiondb-ha/term:"), 1)}
		r.refused(d.StoreLog(checked), "is over")
		r.refused(d.StoreLogs([]*raft.Log{checked}), "is over")

		r.must(d.SetUint64([]byte(logstore.KeyCurrentTerm), 7))
		r.must(d.SetUint64([]byte(logstore.KeyLastVoteTerm), 7))
		r.must(d.Set([]byte(logstore.KeyLastVoteCand), []byte("2@n2:1")))
		if term, err := store.GetUint64([]byte(logstore.KeyLastVoteTerm)); term != 7 {
			r.Errorf("the vote is stored for term %d: %v", term, err)
		}
	})
}

// Raft's connections are cut, but all nodes answer. So the error must not blame a missing quorum.
func TestSubmitFailsLikePropose(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.cut()
		ctx, cancel := context.WithTimeout(r.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := r.primary.Submit(ctx, command.KvWrite{Key: []byte("k")}, nil)()
		if !errors.Is(err, failover.ErrOutcomeUnknown) || errors.As(err, new(*failover.QuorumError)) || ctx.Err() != nil {
			r.Errorf("got %v; context: %v", err, ctx.Err())
		}
	})
}
