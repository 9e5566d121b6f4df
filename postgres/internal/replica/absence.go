package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// AskTurn returns nil if this replica may give up its stream from t now. With unguided, it may if the primary's node
// gives no turns.
func AskTurn(p *session.Peers, t role.Target, purpose decide.Purpose, unguided bool) error {
	err := stream.ErrNoTurns
	if p.Trusted {
		ctx, cancel := context.WithTimeout(t.Current, p.Home.Distances.To(t.Primary).Answer())
		defer cancel()
		usher, failed := p.Dial(ctx, t.Peer())
		if failed != nil {
			return failed
		}
		defer usher.Close()
		_, err = stream.AskTurn(t.Current, usher, purpose, p.Home.Node, t.Epoch(), p.Home.Distances.To())
	}
	if errors.Is(err, stream.ErrNoTurns) && unguided {
		return nil
	}
	return err
}

// admitCopy returns why an ordered copy has to wait, or nil. The stream ends for the whole copy.
func (f *Follower) admitCopy(r Round) error {
	if !decide.CopyNeedsTurn(r.ReplicaState) {
		return nil
	}
	if err := f.awaitRoom(); err != nil {
		return err
	}
	if err := r.standing.Running().Step(ops.Recopy); err != nil {
		return err
	}
	return AskTurn(f.Peers, r.standing.Target, decide.ToLeave(r.standing.Quorum), true)
}

// Restart stops the server for an operator, and lets the follower start it.
func (f *Follower) Restart(ctx context.Context) error {
	reopen, err := f.vacate(ctx, func() error { return f.prepareRestart(ctx) })
	defer reopen()
	if err != nil {
		return err
	}
	defer time.AfterFunc(pace.Patience, f.Server.Continue).Stop()
	if err := f.Role.Lock(ctx); err != nil {
		return err
	}
	defer f.Role.Unlock()
	if f.Role.Look().Primacy != nil {
		return errors.New("this node has become primary meanwhile: try again")
	}
	if err := f.Role.Look().Running().Start(ops.ServerRestart); err != nil { // the preparation can take minutes
		return err
	}
	f.Server.Stop(process.FastShutdown, process.ShutdownLimit)
	f.Role.Wake.Ring()
	return nil
}

// CheckRestart returns an error if no wait would let this replica restart.
func (f *Follower) CheckRestart() error {
	if q := f.Role.Look().Quorum; f.Delayed.Load() && f.Relay.Progress().Working &&
		slices.Contains(q.Nodes, f.Server.Node) && decide.ToLeave(q) == decide.Insist {
		return errors.New("PostgreSQL was not restarted: each commit needs this replica, and it would confirm none until " +
			"its delay is over. Unset recovery_min_apply_delay on it for the restart")
	}
	return nil
}

// prepareRestart returns nil if the server may restart now. A replica with a stream that works needs the turn for that.
func (f *Follower) prepareRestart(ctx context.Context) error {
	if err := f.CheckRestart(); err != nil {
		return err
	}
	f.NoteRestart("writing a checkpoint", "")
	defer f.NoteRestart("stopping", "")
	defer time.AfterFunc(pace.Patience, f.Server.Continue).Stop()
	_, _ = f.Chores.Query(ctx, session.Forever, "CHECKPOINT") // so that the one of the shutdown is short
	for began, now := time.Now(), f.Role.Look(); now.Target.Named() && f.Relay.Progress().Working; now = f.Role.Look() {
		refusal := AskTurn(f.Peers, now.Target, decide.ToLeave(now.Quorum), true)
		if refusal == nil {
			break
		}
		f.NoteRestart(ops.Queued, refusal.Error())
		if role.Sleep(ctx, pace.Poll) != nil || time.Since(began) > 2*f.Server.Distances.To().Work() {
			return fmt.Errorf("PostgreSQL was not restarted: %w. See aiondb-ha status, and try again", refusal)
		}
	}
	return nil
}

// vacate prepares a planned stop, and lets proxies take their sessions away. If that takes long, the turn may have
// passed, so it prepares again. The caller calls reopen after the stop, or after an error.
func (f *Follower) vacate(ctx context.Context, prepare func() error) (reopen func(), err error) {
	readers := f.Readers.Look()
	if err := prepare(); err != nil || readers == nil {
		return func() {}, err
	}
	began := time.Now()
	if reopen = readers(ctx); time.Since(began) > pace.Poll && ctx.Err() == nil {
		err = prepare()
	}
	return reopen, err
}

// OrderCopy notes that an operator wants a new copy of the primary's data, unless that is refused.
func (f *Follower) OrderCopy() error { return f.orderCopy(false) }

// CheckCopy returns why OrderCopy would refuse, or nil.
func (f *Follower) CheckCopy() error { return f.orderCopy(true) }

func (f *Follower) orderCopy(dryRun bool) (err error) {
	if reason := cmp.Or(f.Store.Look().Origin.Foreign, f.Role.Look().Foreign); reason != "" {
		return errors.New(f.Server.Keeps(reason, f.Role.Look().Target.Named()))
	}
	if err := cmp.Or(f.Role.Look().Running().Start(ops.Recopy), f.Store.CheckReplaceable()); err != nil {
		return err
	}
	defer f.Role.Wake.Ring()
	f.Role.Update(func(cur *role.Standing) {
		if cur.Primacy != nil {
			err = errors.New("this node is primary: run aiondb-ha switchover first")
		} else if !cur.Target.Named() {
			err = errors.New("this node has no primary to copy from: see aiondb-ha status")
		} else if !dryRun {
			cur.Recopy = cur.Target.Epoch()
		}
	})
	return err
}

// AwaitsDelay reports whether the replay waits for recovery_min_apply_delay. A server that does not answer does not.
func (f *Follower) AwaitsDelay(ctx context.Context) bool {
	rows, _ := f.Chores.Query(ctx, pace.Patience,
		"SELECT pid FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryApplyDelay'")
	return len(rows) > 0
}
