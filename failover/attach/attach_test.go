package attach

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/hashicorp/raft"
)

func TestProgramKeepsItsRaft(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first := r.attach(Config{})
		s, before := first.on, first.on.raft.LastIndex()
		r.pass(5 * time.Second)
		if entries := s.raft.LastIndex() - before; entries != 10 || s.applied.Load() != 0 {
			t.Errorf("%d entries in 5 s, and the FSM has seen %d", entries, s.applied.Load())
		}
		if len(s.raft.LeaderCh()) == 0 || len(s.notified) == 0 {
			t.Error("the program's notification was taken")
		}
		if token, err := s.Token(); err != nil || token != first.token || s.Check(token) != nil || first.ctx.Err() != nil {
			t.Errorf("Token returns %d and %v, the job has %d and %v", token, err, first.token, first.ctx.Err())
		}
		if _, err := Start(s.raft, Config{}); err == nil {
			t.Fatal("a second Leader runs on the same Raft")
		}
		_, err := r.other(s).Token()
		r.want(err, fencing.ErrNotPrimary)
		r.must(s.raft.LeadershipTransfer().Error())
		r.pass(timeout)
		r.want(s.Check(first.token), fencing.ErrNotPrimary)
		r.next(first)
	})
}

// The old leader has the slowest clock and the longest lease, and is stranded right after a renewal.
func TestSuccessorOutlastsTheOldLease(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		const long = 10 * time.Second
		r.pass(2 * time.Second)
		for _, s := range r.servers {
			cfg := Config{Lease: time.Second, MaxLease: long}
			if s.percent = 100 + fencing.DriftPercent; s.raft.State() == raft.Leader {
				s.percent, cfg.Lease = 100-fencing.DriftPercent, long
			}
			s.attach(cfg)
		}
		first := r.next(nil)
		first.on.strand()
		r.next(first)
	})
}

func TestSlowFSMRenewsNothing(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first := r.attach(Config{})
		s := first.on
		s.slow.Store(true)
		s.raft.Apply(nil, 0)
		r.pass(DefaultLease) // a barrier is committed, and waits for the FSM
		r.want(context.Cause(first.ctx), fencing.ErrLeaseExpired)
		s.strand()
		r.next(first)
		s.slow.Store(false)
		r.pass(timeout)
		r.want(s.Check(first.token), fencing.ErrLeaseExpired)
	})
}

func TestHungDiskEndsTheLease(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first := r.attach(Config{})
		s := first.on
		s.hung.Store(true)
		s.raft.Apply(nil, 0)
		r.pass(2 * DefaultLease)
		r.want(s.Check(first.token), fencing.ErrLeaseExpired)
		s.hung.Store(false)
		second := r.next(first)
		r.want(s.Check(first.token), fencing.ErrNotPrimary)
		s.hung.Store(true)
		r.pass(DefaultLease)
		r.must(s.Close())
		s.strand() // only silence makes Raft replace it
		r.next(second)
	})
}

// Raft refuses barriers at once while it tries a transfer.
func TestRefusedBarrierRenewsNothing(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first := r.attach(Config{Lease: timeout / 2})
		s, to := first.on, r.other(first.on)
		to.crash()
		r.pass(timeout)
		s.raft.LeadershipTransferToServer(to.id, to.wire.LocalAddr())
		r.pass(timeout / 2)
		r.want(s.Check(first.token), fencing.ErrLeaseExpired)
	})
}

func TestFarServersKeepTheDefaultLease(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first := r.attach(Config{})
		first.on.lag.Store(int64(800 * time.Millisecond))
		r.pass(3 * DefaultLease)
		r.must(first.ctx.Err())
	})
}

func TestTokensRiseWithinATerm(t *testing.T) {
	withRig(t, 1, 1, func(r *rig) {
		var failed atomic.Bool
		r.work = func(ctx context.Context, _ *server) error {
			if !failed.Swap(true) {
				return errors.New("broken")
			}
			<-ctx.Done()
			return nil
		}
		second := r.attach(Config{})
		r.want(second.on.Switchover(r.t.Context(), ""), failover.ErrNoSuccessor)
		r.must(second.on.Close())
		if r.attach(Config{}); len(r.history()) != 3 || second.on.raft.CurrentTerm() != 2 {
			t.Errorf("%d calls up to term %d", len(r.history()), second.on.raft.CurrentTerm())
		}
	})
}

func TestTokensRiseThroughRestoreAndRecovery(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		s := r.attach(Config{}).on
		r.must(s.raft.Restore(&raft.SnapshotMeta{Version: 1, Index: 1, Term: 1}, strings.NewReader(""), 0))
		before := r.next(nil)
		r.must(s.Switchover(r.t.Context(), ""))
		before = r.next(before)
		r.pass(time.Second)
		for _, s := range r.servers {
			s.crash()
		}
		alone := raft.Configuration{Servers: []raft.Server{{ID: s.id, Address: s.wire.LocalAddr()}}}
		r.must(raft.RecoverCluster(s.config(), s, s, s, s.snapshots, s.wire, alone))
		s.boot()
		s.attach(Config{})
		r.next(before)
	})
}

// stopsIn is a job that needs time after the end of its context.
func stopsIn(length time.Duration) func(context.Context, *server) error {
	return func(ctx context.Context, s *server) error { <-ctx.Done(); s.rig.pass(length); return nil }
}

var patient = Config{Lease: 3 * timeout, DrainTimeout: 4 * time.Second}

func TestPlannedHandoversWaitForTheJob(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		r.work = stopsIn(3 * time.Second)
		first := r.attach(patient)
		to := r.other(first.on)
		r.must(first.on.Switchover(r.t.Context(), to.id))
		second := r.next(first)
		r.must(second.on.Close())
		r.want(second.on.Switchover(r.t.Context(), ""), failover.ErrClosed)
		if third := r.next(second); second.on != to || second.overlaps || third.overlaps {
			t.Errorf("after the switchover %+v, after Close %+v", second, third)
		}
	})
}

func TestSwitchoverThatIsCalledOff(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		r.work = stopsIn(3 * time.Second)
		first := r.attach(patient)
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		r.want(first.on.Switchover(ctx, ""), context.DeadlineExceeded)
		if second := r.next(first); second.on != first.on || second.overlaps {
			t.Errorf("the next call is %+v", second)
		}
	})
}

func TestSwitchoverWithoutItsTarget(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		first, ctx := r.attach(patient), r.t.Context()
		s, dead := first.on, r.other(first.on)
		r.want(dead.Switchover(ctx, ""), raft.ErrNotLeader)
		r.want(s.Switchover(ctx, "nobody"), failover.ErrNoSuccessor)
		r.want(s.Switchover(ctx, s.id), failover.ErrNoSuccessor)
		r.must(first.ctx.Err())
		if dead.crash(); s.Switchover(ctx, dead.id) == nil {
			t.Error("a dead server has taken over")
		}
		second := r.next(first)
		r.must(s.Switchover(ctx, ""))
		r.next(second)
	})
}

func TestVoterThatIsSilentOrLagsGetsNoOffers(t *testing.T) {
	withRig(t, 1, 5, func(r *rig) {
		first, ctx := r.attach(patient), r.t.Context()
		s, dead, slow := first.on, r.other(first.on), r.other(r.other(first.on))
		dead.crash()
		r.pass(time.Second)
		r.want(s.Switchover(ctx, dead.id), failover.ErrNoSuccessor)
		r.must(first.ctx.Err())

		slow.crash() // Raft goes on to back off from it, and only its heartbeats notice its return
		r.pass(25 * time.Second)
		slow.boot()
		slow.attach(patient)
		r.pass(2 * timeout)
		if err := s.Switchover(ctx, slow.id); err == nil || errors.Is(err, failover.ErrNoSuccessor) {
			t.Fatalf("the first offer: %v", err)
		}
		r.want(s.Switchover(ctx, slow.id), failover.ErrNoSuccessor)
		r.must(s.Switchover(ctx, ""))
	})
}

func TestMissedOfferIsRememberedAfterClose(t *testing.T) {
	withRig(t, 1, 2, func(r *rig) {
		s := r.attach(patient).on
		s.lag.Store(int64(10 * timeout))
		s.raft.Apply(nil, timeout)
		r.pass(timeout)
		r.must(s.Close())
		s.attach(patient)
		r.want(s.Switchover(r.t.Context(), ""), failover.ErrNoSuccessor)
		s.crash()
		if _, kept := watched.Load(s.raft); kept {
			t.Error("a Raft is remembered after its shutdown")
		}
	})
}

func TestFirstLeaseCanBeOverdue(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		s := r.attach(Config{}).on
		to := r.other(s)
		r.must(s.Switchover(r.t.Context(), to.id))
		to.hung.Store(true)
		r.want(to.Check(0), fencing.ErrNotPrimary)
		r.pass(3 * DefaultLease)
		r.want(to.Check(0), fencing.ErrLeaseExpired)
		r.want(s.Check(0), fencing.ErrNotPrimary)
	})
}

func TestJobHasItsTimeAfterAGapInTheLease(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		r.work = stopsIn(3 * time.Second)
		first := r.attach(patient)
		first.on.lag.Store(int64(time.Second))
		<-first.ctx.Done()
		if r.heal(); r.next(first).on != first.on {
			t.Error("the leadership has moved")
		}
	})
}

func TestStuckJobMakesWay(t *testing.T) {
	withRig(t, 1, 3, func(r *rig) {
		r.work = stopsIn(time.Hour)
		first := r.attach(patient)
		first.on.lag.Store(int64(time.Second))
		<-first.ctx.Done()
		r.heal()
		if second := r.next(first); second.on == first.on || first.on.Close() == nil {
			t.Error("the stuck job is not noticed")
		}
	})
}

func TestFailingJobFindsTheServerWhereItWorks(t *testing.T) {
	withRig(t, 1, 4, func(r *rig) {
		var good atomic.Pointer[server]
		r.work = func(ctx context.Context, s *server) error {
			if s != good.Load() {
				return errors.New("broken")
			}
			<-ctx.Done()
			return nil
		}
		for _, s := range r.servers {
			s.attach(patient)
		}
		if r.pass(20 * time.Second); len(r.history()) < 4 || len(r.history()) > 4*5 {
			t.Errorf("%d calls in 20 s, want a back-off on each server", len(r.history()))
		}
		good.Store(r.servers[3])
		r.next(nil)
	})
}

func TestJobEndsItself(t *testing.T) {
	for name, end := range map[string]func(context.Context, *server) error{
		"Close":           func(_ context.Context, s *server) error { return s.Close() },
		"Switchover":      func(ctx context.Context, s *server) error { return s.Switchover(ctx, "") },
		"another context": func(_ context.Context, s *server) error { return s.Switchover(context.Background(), "") },
		"another goroutine": func(ctx context.Context, s *server) error {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			result := make(chan error)
			go func() { result <- s.Switchover(ctx, "") }()
			return <-result
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, 1, 3, func(r *rig) {
				r.work = func(ctx context.Context, s *server) error {
					if len(r.history()) == 1 {
						if err := end(ctx, s); err != nil || ctx.Err() == nil {
							t.Errorf("it returns %v, and the job's context has %v", err, ctx.Err())
						}
					}
					return stopsIn(2*time.Second)(ctx, s)
				}
				r.attach(patient)
				if first := r.history()[0]; r.next(first).on == first.on || r.next(first).overlaps {
					t.Errorf("the next call is %+v", r.next(first))
				}
			})
		})
	}
}

func TestStartRefuses(t *testing.T) {
	for want, cfg := range map[string]Config{"Raft is nil": {}, "Lease is 2ns": {Lease: 2},
		"MaxLease is 1s": {MaxLease: time.Second}, "DrainTimeout": {DrainTimeout: -1}} {
		if _, err := Start(nil, cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", cfg, err, want)
		}
	}
}
