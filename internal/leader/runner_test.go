package leader

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const lease = 130 * time.Millisecond

// rig is a Runner with a real guard in virtual time. The test plays the driver and the job.
type rig struct {
	*Runner
	t      *testing.T
	guard  *fencing.Guard
	epoch  protocol.Epoch
	frozen atomic.Int64 // has passed on the guard's clock, and for no timer
	calls  chan played
	failed chan error
}

// played is a call of the job. It ignores its context, and returns the result of the function that it receives.
type played struct {
	ctx   context.Context
	token uint64
	end   chan func() error
}

func (p played) returns(err error) {
	p.end <- func() error { return err }
	synctest.Wait()
}

// play runs f with a Runner that is primary of epoch 7, and has no lease yet.
func play(t *testing.T, f func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, calls: make(chan played, 2), failed: make(chan error, 2)}
		began := time.Now()
		r.guard = fencing.NewGuard(func() time.Duration { return time.Since(began) + time.Duration(r.frozen.Load()) })
		r.Runner = New(func(ctx context.Context, token uint64) error {
			p := played{ctx, token, make(chan func() error)}
			r.calls <- p
			select {
			case result := <-p.end:
				return result()
			case <-t.Context().Done():
				return nil
			}
		})
		defer r.guard.Close(nil)
		if err := r.promote(7); err != nil {
			t.Fatal(err)
		}
		f(t, r)
	})
}

func (r *rig) promote(epoch protocol.Epoch) error {
	if err := r.guard.Open(epoch); err != nil {
		r.t.Fatal(err)
	}
	r.epoch = epoch
	return r.Promote(r.t.Context(), failover.Promotion{Epoch: epoch, Guard: r.guard, Acknowledging: func() {},
		Failed: func(err error) { r.failed <- err }})
}

func (r *rig) demote() error {
	ctx, cancel := context.WithTimeout(r.t.Context(), pace.Patience)
	defer cancel()
	return r.Demote(ctx, failover.Demotion{})
}

func (r *rig) renew(d time.Duration) { r.guard.Extend(r.epoch, r.guard.Now()+d) }

// called expects that the job has been called with a context that has not ended.
func (r *rig) called() played {
	r.t.Helper()
	if synctest.Wait(); len(r.calls) != 1 {
		r.t.Fatalf("%d new calls of the job, want one", len(r.calls))
	}
	p := <-r.calls
	if p.ctx.Err() != nil {
		r.t.Fatalf("the context of a new call has ended: %v", context.Cause(p.ctx))
	}
	return p
}

// idle expects that the job has neither been called nor failed.
func (r *rig) idle(when string) {
	r.t.Helper()
	time.Sleep(pace.Tick)
	if synctest.Wait(); len(r.calls) > 0 || len(r.failed) > 0 {
		r.t.Fatalf("%s: %d new calls of the job and %d failures, want none", when, len(r.calls), len(r.failed))
	}
}

// After a freeze, the first look at the context finds it ended, and that ends the derived ones.
func TestContextEndsBeforeAnyTimer(t *testing.T) {
	type key struct{}
	for name, ended := range map[string]func(context.Context) bool{
		"Err":   func(ctx context.Context) bool { return ctx.Err() == context.Canceled },
		"Done":  func(ctx context.Context) bool { return isClosed(ctx.Done()) },
		"Cause": func(ctx context.Context) bool { return context.Cause(ctx) != nil },
		"value": func(ctx context.Context) bool { return context.WithValue(ctx, key{}, 1).Err() != nil },
		"new child": func(ctx context.Context) bool {
			child, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			return child.Err() != nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, r *rig) {
				r.renew(lease)
				ctx := r.called().ctx
				child, cancel := context.WithTimeout(context.WithValue(ctx, key{}, 1), time.Hour)
				defer cancel()
				if r.frozen.Add(int64(lease - 1)); ended(ctx) {
					t.Fatal("it has ended within the lease")
				}
				if r.frozen.Add(1); !ended(ctx) {
					t.Fatal("it has outlasted the lease")
				}
				if cause := context.Cause(child); !errors.Is(cause, fencing.ErrLeaseExpired) {
					t.Errorf("the cause of an older child is %v", cause)
				}
				if r.renew(lease); !ended(ctx) {
					t.Error("a renewal has revived it")
				}
			})
		})
	}
}

func TestWaitersWakeWhenTheLeaseExpires(t *testing.T) {
	for name, first := range map[string]time.Duration{"voters": lease, "alone at first": fencing.NoDeadline} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, r *rig) {
				r.guard.Extend(r.epoch, first)
				child, cancel := context.WithTimeout(r.called().ctx, time.Hour)
				defer cancel()
				for range 20 {
					time.Sleep(pace.Tick)
					r.renew(lease)
				}
				renewed := time.Now()
				if <-child.Done(); time.Since(renewed) != lease {
					t.Errorf("it has ended %v after the last renewal, want %v", time.Since(renewed), lease)
				}
			})
		})
	}
}

// A successor does not wait for the lease of a node that has answered its ballot.
func TestContextsEndWithTheGuard(t *testing.T) {
	play(t, func(t *testing.T, r *rig) {
		r.renew(lease)
		child, cancel := context.WithCancel(r.called().ctx)
		defer cancel()
		if r.guard.CloseBelow(8, nil); !errors.Is(context.Cause(child), failover.ErrNotPrimary) {
			t.Errorf("the guard is closed, and the cause of a derived context is %v", context.Cause(child))
		}
	})
}

func TestEveryCallHasAHigherToken(t *testing.T) {
	play(t, func(t *testing.T, r *rig) {
		r.idle("before the lease")
		var last uint64
		call := func() {
			r.renew(lease)
			p := r.called()
			if p.token <= last {
				t.Fatalf("token %d follows %d", p.token, last)
			}
			last = p.token
			r.frozen.Add(int64(lease))
			p.returns(errors.New("an error after the lease is no failure"))
		}
		for range TokensPerEpoch {
			r.idle("without a lease")
			call()
		}
		if r.renew(lease); <-r.failed == nil || last != 7999 {
			t.Fatalf("the last token of epoch 7 is %d", last)
		}
		r.idle("without tokens")
		if err := errors.Join(r.demote(), r.promote(8)); err != nil {
			t.Fatal(err)
		}
		call()
	})
}

func TestJobThatReturnsByItself(t *testing.T) {
	broken := errors.New("broken")
	for name, c := range map[string]struct {
		result func() error
		want   error
	}{
		"nil":    {func() error { return nil }, nil},
		"error":  {func() error { return broken }, broken},
		"Goexit": {func() error { runtime.Goexit(); return nil }, errExited},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, r *rig) {
				r.renew(time.Hour)
				p := r.called()
				p.end <- c.result
				if synctest.Wait(); p.ctx.Err() == nil {
					t.Error("its context goes on")
				}
				if c.want != nil {
					if err := <-r.failed; !errors.Is(err, c.want) {
						t.Errorf("the failure is %v, want %v", err, c.want)
					}
				}
				r.Drain(t.Context())
				r.ResumeWrites()
				r.idle("in the same epoch")
				if err := errors.Join(r.demote(), r.promote(9)); err != nil {
					t.Fatal(err)
				}
				r.renew(lease)
				r.called()
			})
		})
	}
}

func TestDrainWaitsForTheJob(t *testing.T) {
	play(t, func(t *testing.T, r *rig) {
		r.renew(time.Hour)
		p, drained := r.called(), make(chan struct{})
		go func() { r.Drain(t.Context()); close(drained) }()
		time.Sleep(pace.Patience)
		if p.ctx.Err() == nil || isClosed(drained) || r.Condition().Fault != "" {
			t.Fatalf("in the drain: context %v, drained %v, %+v", p.ctx.Err(), isClosed(drained), r.Condition())
		}
		p.returns(p.ctx.Err())
		<-drained
		r.idle("during the handover")

		r.ResumeWrites() // the handover has failed
		p = r.called()
		if err := r.StopWrites(t.Context()); err != nil || p.ctx.Err() == nil {
			t.Errorf("a handover without a drain: %v, and the context has %v", err, p.ctx.Err())
		}
	})
}

func TestJobKeepsItsTimeWhenTheHandoverIsCalledOff(t *testing.T) {
	play(t, func(t *testing.T, r *rig) {
		r.renew(time.Hour)
		r.called()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		time.AfterFunc(time.Second, cancel)
		r.Drain(ctx)
		r.ResumeWrites()
		if pause(t.Context(), 18*time.Second); r.Condition().CannotCommit {
			t.Error("the primary resigns within the drain's time")
		}
		if pause(t.Context(), time.Second); !r.Condition().CannotCommit {
			t.Error("the primary stays after the drain's time")
		}
	})
}

func TestJobThatIgnoresItsContext(t *testing.T) {
	play(t, func(t *testing.T, r *rig) {
		r.renew(lease)
		p := r.called()
		<-p.ctx.Done()
		r.renew(time.Hour)
		if r.idle("after a renewal"); r.Condition().Fault != "" {
			t.Error("it has no time to return")
		}
		if time.Sleep(pace.PatienceBrief); !r.Condition().CannotCommit {
			t.Error("the primary does not resign")
		}
		r.Drain(expired(t))
		if err := r.StopWrites(t.Context()); err != nil {
			t.Errorf("it prevents a handover: %v", err)
		}
		if err := r.demote(); !errors.Is(err, errStuck) || r.Condition().Fault == "" {
			t.Errorf("Demote: %v, %+v", err, r.Condition())
		}
		if err := r.promote(8); !errors.Is(err, errStuck) {
			t.Errorf("Promote: %v", err)
		}
		r.renew(time.Hour)
		r.idle("in the next epoch")

		p.returns(nil)
		if err := errors.Join(r.demote(), r.promote(9)); err != nil || r.Condition().Fault != "" {
			t.Fatalf("after its return: %v, %+v", err, r.Condition())
		}
		r.renew(lease)
		r.called()
	})
}

func expired(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
