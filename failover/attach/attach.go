// Package attach adds a lease, a fencing token and a job to a hashicorp/raft that the program has started itself:
//
//	transport.SetHeartbeatHandler(nil) // or a late heartbeat can block elections
//	leader, err := attach.Start(r, attach.Config{Job: func(ctx context.Context, token uint64) error {
//		return work(ctx, token)
//	}})
//	if err != nil {
//		return err
//	}
//	defer leader.Close() // before r.Shutdown
//
// Raft alone lets a leader that was frozen or cut off believe that it still leads. With the lease, that leader's job
// has ended before the next one begins, if the rate of each clock is off by less than fencing.DriftPercent.
//
// Any FSM, transport, store and server IDs will do. The package writes only barriers, which no FSM sees, and leaves
// LeaderCh and NotifyCh to the program. docs/library/own-raft.md has the costs and the limits.
package attach

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fencing/bootclock"
	"github.com/aiondb/aiondb-ha/internal/leader"
	"github.com/hashicorp/raft"
)

var errHandover = errors.New("this server hands over")

// attached has each *raft.Raft with a Leader. A second Leader would run a second job beside the first.
var attached sync.Map

// Leader holds the lease and runs the job whenever its Raft leads. It is safe for concurrent use.
type Leader struct {
	cfg       Config
	transfers *transfers
	lease     *lease
	runner    *leader.Runner
	token     atomic.Uint64 // of the last call of the job

	life  context.Context // ends when Close begins or Raft shuts down
	turn  chan struct{}   // semaphore: one handover or start of the job at a time
	close func() error
}

// Start attaches to r, and returns at once. Call it on every server that can become leader, and Close before
// r.Shutdown.
func Start(r *raft.Raft, cfg Config) (*Leader, error) {
	return start(r, cfg, fencing.NewQuickGuard(bootclock.Now, bootclock.Quick))
}

func start(r *raft.Raft, cfg Config, guard *fencing.Guard) (*Leader, error) {
	cfg, err := cfg.withDefaults()
	switch {
	case err != nil:
		return nil, err
	case r == nil:
		return nil, errors.New("attach: the Raft is nil: call raft.NewRaft first")
	case r.State() == raft.Shutdown:
		return nil, fmt.Errorf("attach: %w", raft.ErrRaftShutdown)
	}
	if _, twice := attached.LoadOrStore(r, nil); twice {
		return nil, errors.New("attach: this Raft has a Leader already: close that one first, or let one job do all work")
	}
	life, end := context.WithCancel(context.Background())
	l := &Leader{cfg: cfg, life: life, turn: make(chan struct{}, 1), transfers: transfersOf(r),
		lease: &lease{raft: r, guard: guard, length: cfg.Lease, longest: cfg.MaxLease, log: cfg.Logger,
			opened: make(chan struct{}, 1)}}
	l.runner = leader.New(func(ctx context.Context, token uint64) error {
		l.token.Store(token)
		return cfg.Job(ctx, token)
	})
	var tasks sync.WaitGroup
	leased, release := context.WithCancel(context.Background()) // outlasts life, for the drain
	tasks.Go(func() {
		l.lease.run(leased)
		end()
		attached.Delete(r)
	})
	tasks.Go(l.supervise)
	l.close = sync.OnceValue(func() error {
		end()
		defer tasks.Wait()
		defer release()
		return l.resign()
	})
	return l, nil
}

// Token returns the fencing token if this server holds the lease at this moment. Otherwise the error is
// fencing.ErrNotPrimary, or fencing.ErrLeaseExpired on a leader whose renewal is overdue. While the job runs, the token
// is the job's.
func (l *Leader) Token() (uint64, error) {
	last := l.token.Load()
	epoch, _ := l.lease.guard.Epoch()
	if err := l.lease.guard.Check(epoch); err != nil && l.lease.overdue() {
		return 0, fencing.ErrLeaseExpired
	} else if err != nil {
		return 0, err
	}
	return max(last, uint64(epoch)*leader.TokensPerEpoch), nil
}

// Check returns nil if this server holds the lease at this moment, and token is still the highest in the cluster.
// Call it right before an answer leaves. Its errors are those of Token.
func (l *Leader) Check(token uint64) error {
	current, err := l.Token()
	if err == nil && token != current {
		return fencing.ErrNotPrimary
	}
	return err
}

// Guard returns the guard behind Token and Check, for its methods that wait. Its epoch is an index of Raft's log, not
// a term. Leave it to the Leader to open, extend and close it.
func (l *Leader) Guard() *fencing.Guard { return l.lease.guard }

// Switchover ends the job, waits for it for at most Config.DrainTimeout, and transfers the leadership to a voter, or to
// any if to is empty. It returns nil when that voter leads. The next job begins one lease later. If this server still
// leads after an error, its job is called again.
//
// After raft.ErrNotLeader, failover.ErrNoSuccessor or failover.ErrClosed, this call has transferred nothing.
//
// If the job itself calls Switchover, that returns nil as soon as it has ended the job's context, and goes on when the
// job has returned.
func (l *Leader) Switchover(ctx context.Context, to raft.ServerID) error {
	return l.runner.HandOver(ctx, func(ctx context.Context) error {
		return l.inTurn(ctx, func() error {
			if _, err := l.transfers.successors(to); err != nil {
				return err
			}
			return l.handOver(ctx, to)
		})
	})
}

// Close ends the job, waits for it for at most Config.DrainTimeout, and transfers the leadership if it can. It fails
// only if the job has not returned. It leaves Raft running, but no job runs in the cluster while that Raft leads.
//
// If the job itself calls Close, that returns nil as soon as the job's context has ended, and goes on when the job has
// returned. Call it again outside the job to wait for the result.
func (l *Leader) Close() error { return l.runner.Stop(l.close) }

// inTurn runs f when no other handover runs.
func (l *Leader) inTurn(ctx context.Context, f func() error) error {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
	case <-l.life.Done():
	}
	switch {
	case l.life.Err() != nil:
		return failover.ErrClosed
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return f()
}

// handOver ends the job and its epoch, and transfers the leadership. The caller has the turn.
func (l *Leader) handOver(ctx context.Context, to raft.ServerID) (err error) {
	defer func() {
		if err != nil { // a job that has asked for the handover gets no result
			l.cfg.Logger.Warn("not handed over", "error", err)
		}
	}()
	defer l.runner.ResumeWrites()
	if err := l.drain(ctx); ctx.Err() != nil {
		return fmt.Errorf("nothing was transferred, because the request has ended before the job: %w", ctx.Err())
	} else if err != nil {
		l.cfg.Logger.Warn("handing over all the same", "error", err)
	}
	l.lease.suspend(errHandover)
	defer l.lease.resume()
	return l.transfers.transfer(ctx, to)
}

// resign ends the job for good, and transfers the leadership.
func (l *Leader) resign() error {
	l.turn <- struct{}{}
	stuck := l.drain(context.Background())
	l.lease.suspend(failover.ErrClosed)
	if err := l.transfers.transfer(context.Background(), ""); err != nil && !errors.Is(err, raft.ErrNotLeader) {
		l.cfg.Logger.Warn("closing without a successor", "error", err)
	}
	return stuck
}

// drain ends the job's context, and waits for the job while the lease goes on. If ctx ends first, the job keeps the
// rest of its time.
func (l *Leader) drain(ctx context.Context) error {
	limited, cancel := context.WithTimeout(context.Background(), l.cfg.DrainTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	if l.runner.Drain(limited); limited.Err() != nil {
		return fmt.Errorf("the job has not returned within %v: let it heed its context, or raise DrainTimeout",
			l.cfg.DrainTimeout)
	}
	return nil
}
