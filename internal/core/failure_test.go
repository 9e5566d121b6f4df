package core

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// breaking is a store that breaks at one of its calls, and stays broken until it is repaired.
type breaking struct {
	logstore.VoteStore
	cause error
	reads bool         // they fail too
	left  atomic.Int64 // calls that still succeed
}

func (b *breaking) broken() bool { return b.left.Load() < 0 }
func (b *breaking) repair()      { b.left.Store(1 << 40) }

func (b *breaking) call(f func() error) error {
	if b.left.Add(-1) < 0 {
		return b.cause
	}
	return f()
}

func (b *breaking) GetLog(index uint64, log *raft.Log) error {
	if !b.reads {
		return b.VoteStore.GetLog(index, log)
	}
	return b.call(func() error { return b.VoteStore.GetLog(index, log) })
}

func (b *breaking) StoreLogs(logs []*raft.Log) error {
	return b.call(func() error { return b.VoteStore.StoreLogs(logs) })
}

func (b *breaking) DeleteRange(from, to uint64) error {
	return b.call(func() error { return b.VoteStore.DeleteRange(from, to) })
}

func (b *breaking) SetUint64(key []byte, value uint64) error {
	return b.call(func() error { return b.VoteStore.SetUint64(key, value) })
}

func (b *breaking) SetVote(term uint64, candidate []byte) error {
	return b.call(func() error { return b.VoteStore.SetVote(term, candidate) })
}

// breaks restarts the node on a store that breaks after that many calls.
func (h *host) breaks(after int64, cause error, reads bool) (*breaking, error) {
	b := &breaking{VoteStore: h.config.Log.(logstore.VoteStore), cause: cause, reads: reads}
	b.left.Store(after)
	h.config.Log = b
	return b, h.start()
}

// write returns the outcome of a write that is proposed at this node.
func (h *host) write() error {
	ctx, cancel := context.WithTimeout(h.rig.Context(), 3*time.Second)
	defer cancel()
	_, err := h.Propose(ctx, command.KvWrite{Key: []byte("k"), Value: []byte(time.Now().String())})
	return err
}

func (h *host) restartRaft() error {
	now := h.times.Load()
	return h.Consensus.Restart(raftConfig(h.id, now.Timing, h.config.RaftLogger), now.Stall)
}

// liveThrough makes a node follow, lead, restart Raft, compact its log, and vote for another one.
func (h *host) liveThrough() {
	r := h.rig
	for _, step := range []func(ctx context.Context) error{
		func(context.Context) error { return r.third.write() },
		func(ctx context.Context) error { return r.third.Handovers.Switchover(ctx, h.id) },
		func(context.Context) error { return h.write() },
		func(context.Context) error {
			go func(c *consensus.Consensus) { _ = c.Compact(1) }(h.Consensus) // it waits while the disk is full
			return nil
		},
		func(ctx context.Context) error { return r.third.Handovers.Switchover(ctx, r.third.id) },
		func(context.Context) error { return h.restartRaft() },
		func(context.Context) error { return r.third.write() },
	} {
		ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		_ = step(ctx) // the store may have broken
		cancel()
		time.Sleep(500 * time.Millisecond)
		synctest.Wait()
		if stored, _ := h.config.Log.GetUint64([]byte(logstore.KeyCurrentTerm)); h.Consensus.Raft().CurrentTerm() > stored {
			r.Fatalf("Raft is in term %d, and has stored %d", h.Consensus.Raft().CurrentTerm(), stored)
		}
	}
}

// hasFailed expects a node without guard and vote, that says why and closes at once.
func (h *host) hasFailed(cause error) {
	r := h.rig
	r.Helper()
	synctest.Wait()
	if err := h.write(); !errors.Is(err, failstop.ErrFailed) || !errors.Is(err, cause) ||
		!errors.Is(err, failover.ErrClosed) || h.Life().Err() == nil {
		r.Errorf("a write at the node: %v, want a failure by %v", err, cause)
	}
	if _, open := h.Guard.Epoch(); open || h.Guard.Open(1<<60) == nil {
		r.Error("the guard is open, or opens again")
	}
	ballot := protocol.BallotRequest{Epoch: h.config.Floor.Current().Epoch + 1, CandidateID: r.third.id}
	if answer, err := h.HandleMessage(r.Context(), r.third.id, ballot); err == nil {
		r.Errorf("it answers a ballot: %+v", answer)
	}
	// Raft's state would not tell; see TestStateDoesNotShowTheShutdown.
	if err := h.Consensus.Raft().Snapshot().Error(); !errors.Is(err, raft.ErrRaftShutdown) {
		r.Errorf("Raft runs, and answers %v", err)
	}
	began := time.Now()
	if r.must(h.Close()); time.Since(began) > time.Second {
		r.Errorf("Close took %v", time.Since(began))
	}
}

// The store breaks at each of its writes in turn, and at some reads. The bubble finds the goroutines that are left.
//
//test:long
func TestStoreBreaksAtEveryCall(t *testing.T) {
	for cause, reads := range map[syscall.Errno]bool{syscall.EIO: true, syscall.EROFS: false, syscall.ENOSPC: false} {
		t.Run(cause.Error(), func(t *testing.T) {
			t.Parallel()
			after, step := int64(0), int64(1)
			if reads {
				step = 9 // there are many, and most are alike
			}
			for broke := true; broke && !t.Failed(); after += step {
				inRig(t, func(r *rig) { broke = r.replica.breaksAndRecovers(after, cause, reads) })
			}
			if t.Logf("%d calls", after); after < 10 {
				t.Error("the store had too few calls")
			}
		})
	}
}

// breaksAndRecovers reports whether the store has had enough calls to break.
func (h *host) breaksAndRecovers(after int64, cause syscall.Errno, reads bool) bool {
	r := h.rig
	b, err := h.breaks(after, cause, reads)
	if err == nil {
		h.liveThrough()
	}
	if !b.broken() {
		r.must(err)
		return false
	}
	switch {
	case err != nil:
		r.refused(err, cause.Error())
		h.stop()
	case cause != syscall.ENOSPC:
		h.hasFailed(cause)
	}
	time.Sleep(3 * time.Second)
	r.must(r.third.write())
	if b.repair(); err != nil || cause != syscall.ENOSPC {
		r.must(h.start())
	} else {
		time.Sleep(time.Second)
		r.must(h.restartRaft()) // a node repeats a restart that has failed
	}
	time.Sleep(3 * time.Second)
	if r.must(h.write()); h.Consensus.Err() != nil || r.Failed() {
		r.Fatalf("after %d calls: %v", after, h.Consensus.Err())
	}
	return true
}

// leadsOn makes the replica primary, on a store that breaks at its next write.
func (r *rig) leadsOn(cause error) (*host, *breaking) {
	b, err := r.replica.breaks(1<<40, cause, false)
	r.must(err)
	time.Sleep(2 * time.Second)
	r.must(r.primary.Handovers.Switchover(r.Context(), r.replica.id))
	time.Sleep(time.Second)
	b.left.Store(0)
	return r.replica, b
}

func TestPrimaryFailsAtItsFirstLostWrite(t *testing.T) {
	inRig(t, func(r *rig) {
		h, _ := r.leadsOn(syscall.EROFS)
		go func() { _ = h.write() }()
		time.Sleep(time.Millisecond)
		h.hasFailed(syscall.EROFS)
	})
}

// On a file system that never writes in place, a full disk has no room for a term either.
func TestLeaderWithoutRoomForATerm(t *testing.T) {
	inRig(t, func(r *rig) {
		h, _ := r.leadsOn(syscall.ENOSPC)
		r.must(h.Consensus.NewTerm(r.Context()))
		time.Sleep(5 * time.Second)
		if err := h.lease.Stalled(); !errors.Is(err, failover.ErrStalled) || h.Consensus.Err() != nil {
			t.Errorf("stalled: %v; failed: %v", err, h.Consensus.Err())
		}
		r.must(r.third.write())
		r.must(h.Close())
	})
}

// A node that writes nothing notices a broken disk, too. A full one is no failure.
//
//test:long
func TestIdleNodeNoticesItsDisk(t *testing.T) {
	for _, cause := range []error{syscall.EROFS, syscall.EIO, syscall.ENOSPC, syscall.EDQUOT, syscall.EACCES} {
		for _, probe := range []bool{false, true} {
			inRig(t, func(r *rig) {
				h, check := r.replica, func() error { return fmt.Errorf("write: %w", cause) }
				if probe {
					h.config.ProbeDisk = check
				} else {
					h.config.CheckRoom = check
				}
				r.must(h.start())
				time.Sleep(2 * 2 * pace.PollSlow)
				if failstop.Broken(cause) {
					h.hasFailed(cause)
					return
				}
				r.must(h.write())
				if full := h.Disk.Full(); !probe && strings.Contains(full, "free space") == errors.Is(cause, syscall.EACCES) {
					t.Errorf("the warning for %v: %q", cause, full)
				}
			})
		}
	}
}
