package attach

import (
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// retries keeps a job that fails everywhere from moving the program's leadership all the time. A job that has run for
// the longest wait begins with the shortest again.
var retries = pace.Backoff{First: time.Second, Most: 30 * time.Second}

// supervise starts the job in each epoch, and hands over when it fails.
func (l *Leader) supervise() {
	var backoff time.Duration
	for {
		select {
		case <-l.lease.opened:
		case <-l.life.Done():
			return
		}
		began := time.Now()
		epoch, _ := l.lease.guard.Epoch()
		err := l.serve(epoch)
		if time.Since(began) >= retries.Most {
			backoff = 0
		}
		if err == nil || l.life.Err() != nil {
			continue
		}
		backoff = retries.After(backoff)
		l.cfg.Logger.Error("this server hands over if it can, and waits before it calls the job again",
			"wait", backoff, "error", err)
		_ = l.inTurn(l.life, func() error { return l.handOver(l.life, "") }) // that logs its error
		pause(l.life, backoff)
	}
}

// serve lets the job run until the epoch ends. It returns an error if the job fails, or ignores its context.
func (l *Leader) serve(epoch protocol.Epoch) error {
	guard := l.lease.guard
	open, err := guard.Context(epoch)
	if err != nil {
		return nil
	}
	limited, cancel := context.WithTimeout(l.life, l.cfg.DrainTimeout)
	defer cancel()
	if err := l.runner.Demote(limited, failover.Demotion{}); err != nil { // waits for the call of an earlier epoch
		return err
	}
	failed := make(chan error, 1)
	if err := l.inTurn(l.life, func() error {
		return l.runner.Promote(l.life, failover.Promotion{Epoch: epoch, Guard: guard, Acknowledging: func() {},
			Failed: func(err error) { failed <- err }})
	}); err != nil && open.Err() == nil {
		return err
	}
	for look, sound := time.Tick(pace.Poll), time.Now(); ; {
		select {
		case err := <-failed:
			return err
		case <-open.Done():
			return nil
		case <-l.life.Done():
			return nil
		case <-look:
		}
		if c := l.runner.Condition(); !c.CannotCommit {
			sound = time.Now()
		} else if time.Since(sound) > l.cfg.DrainTimeout {
			return errors.New(c.Fault)
		}
	}
}
