package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// postponedMemory is how long the status shows a handover that waits. Its owner asks more often while it wants one.
	postponedMemory = 4 * time.Second
	// leaseGrace is how long a lease may be lapsed before the primary counts as unable to commit. On a busy machine it
	// lapses for moments, in which commits only wait.
	leaseGrace = time.Second
)

// postponement is the last handover that had to wait for its clients.
type postponement struct {
	epoch protocol.Epoch
	at    time.Time
	text  string
}

// Housekeep is Switchover, or Interrupt if act is not nil, for a handover that can wait. Only the node calls it. If
// clients are in the way, DriverStatus.Postponed says so, and the caller asks again.
func (d *Driver) Housekeep(ctx context.Context, k ops.Housekeeping, act func(context.Context) error) error {
	h := handover{to: k.To, why: k.For, purpose: k.For, kind: k.Kind, spares: k.Spares, act: act}
	if h.act != nil {
		h.inevitable = true // it is the last resort, so a failed preparation does not stop it
		return d.handovers.interrupt(ctx, h)
	}
	return d.handovers.switchover(ctx, h, func(protocol.NodeID) {})
}

// admit decides whether a handover begins. A primary that cannot commit has nothing to spare, and the handover may be
// the cure. The caller has the turn.
func (s *handovers) admit(ctx context.Context, h *handover) error {
	if h.spares == ops.Nothing {
		return s.mayStep(*h)
	}
	if s.attempted != h.epoch {
		s.attempted, s.attempts = h.epoch, ops.Attempts{}
	}
	err := s.mayStep(*h)
	if err == nil {
		err = s.checkMoment(ctx, *h)
	}
	if s.cannotCommit() || err != nil && s.lostLease(ctx, h.epoch) {
		h.spares, h.kind = ops.Nothing, ""
		return nil
	}
	return err
}

func (s *handovers) lostLease(ctx context.Context, epoch protocol.Epoch) bool {
	limited, cancel := context.WithTimeout(ctx, leaseGrace)
	defer cancel()
	return s.cfg.Guard.Wait(limited, epoch) != nil && ctx.Err() == nil
}

// mayStep asks the table of operations, and looks for a backup from a successor. Either can begin during a preparation
// or a drain.
func (s *handovers) mayStep(h handover) error {
	if h.kind == "" {
		return nil
	}
	t := s.surveyor.table()
	for _, id := range t.Voters {
		if h.spares == ops.Work && t.Nodes[id].BacksUp && (id == h.to || h.to == protocol.NoNode) {
			return s.postpone(h, fmt.Sprintf("node %s serves a base backup", id))
		}
	}
	if holder, held := t.Running.Holder(h.kind); held && h.spares != ops.Nothing {
		return s.postpone(h, holder.String())
	} else if held {
		return fmt.Errorf("%w while %v: see `aiondb-ha status`", ops.ErrPostponed, holder)
	}
	return nil
}

// checkMoment returns nil if an attempt may hold clients back now.
func (s *handovers) checkMoment(ctx context.Context, h handover) error {
	if h.spares == ops.Nothing {
		return nil
	}
	_, observable := engine.As[engine.Observable](s.cfg.Database)
	switch a, err := s.activity(ctx, h, ops.QuietTime); {
	case err != nil:
		return err
	case !h.spares.Promising(a, s.board.hasProxies(), s.commitTime()),
		!s.attempts.Due(time.Now(), observable && a.Quiet()):
		return s.postpone(h, a.String())
	}
	return nil
}

// checkParked returns nil if no session goes on working after the proxies have parked theirs.
func (s *handovers) checkParked(ctx context.Context, h handover) error {
	if h.spares < ops.Work {
		return nil
	}
	window := ops.ParkedQuietTime + s.times.far().trip
	a, err := s.activity(ctx, h, window)
	if err == nil && a.Open == 0 && a.Recent > 0 && pause(ctx, window) {
		a, err = s.activity(ctx, h, window)
	}
	if err == nil && !a.Quiet() {
		return s.postpone(h, a.String())
	}
	return err
}

// checkDrained returns nil if the switch would abort nothing. late means that the drain has used up its time.
func (s *handovers) checkDrained(ctx context.Context, h handover, late bool) error {
	if h.spares == ops.Nothing || h.spares == ops.Transactions && !late {
		return nil
	}
	_, observable := engine.As[engine.Observable](s.cfg.Database)
	a, err := s.activity(ctx, h, ops.ParkedQuietTime)
	if err == nil && (!a.Quiet() || late && !observable) {
		return s.postpone(h, a.String())
	}
	return err
}

// activity returns zero for a database that cannot tell. Only its drain shows whether a transaction is in the way.
func (s *handovers) activity(ctx context.Context, h handover, within time.Duration) (ops.Activity, error) {
	db, observable := engine.As[engine.Observable](s.cfg.Database)
	if !observable {
		return ops.Activity{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pace.PatienceShort)
	defer cancel()
	a, err := db.ClientActivity(ctx, within)
	if err != nil {
		return a, s.postpone(h, "the database does not tell what its clients do: "+err.Error())
	}
	return a, nil
}

// postpone shows in the status why a handover waits, and returns that as an error.
func (s *handovers) postpone(h handover, why string) error {
	text := fmt.Sprintf("it is for %s, and %s", h.purpose, why)
	if s.board.read().Postponed == "" {
		s.cfg.Logger.Info("a handover waits for a quiet moment", "for", h.purpose, "reason", why)
	}
	s.board.postponed.Store(&postponement{h.epoch, time.Now(), text})
	return fmt.Errorf("%w until a quiet moment: %s", ops.ErrPostponed, why)
}

// noteAttempt lengthens the pause before the next attempt, if this one was taken back.
func (s *handovers) noteAttempt(h handover, err error) {
	if h.spares != ops.Nothing && errors.Is(err, ops.ErrPostponed) {
		s.attempts.Failed(time.Now())
	}
}

// commitTime returns what distance adds to the end of a transaction.
func (s *handovers) commitTime() time.Duration { return drainTrips * s.times.far().trip }
