package failover

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rehearse finds the target of a switchover for a dry run, on any node. It waits for a ready one as long as the
// primary would.
func (s *handovers) rehearse(ctx context.Context, to protocol.NodeID) (err error) {
	for end := time.Now().Add(s.share(ctx, s.times.far().Handover)); ; {
		dry.Of(ctx).Primary, err = s.surveyor.targetOfPrimary(ctx, to)
		refusal, _ := errors.AsType[noSuccessorError](err)
		if !refusal.answered || time.Until(end) < handoverPoll || !pause(ctx, handoverPoll) {
			return err
		}
	}
}

// targetOfPrimary returns what target would return on the primary, which may be another node.
func (s *surveyor) targetOfPrimary(ctx context.Context, to protocol.NodeID) (best protocol.NodeID, _ error) {
	if s.board.read().Primary == s.cfg.Local {
		return s.target(ctx, to)
	}
	t := s.survey(ctx, s.cfg.otherVoters())
	if t.Primary == protocol.NoNode {
		return best, &NotPrimaryError{}
	}
	t = t.OfPrimary(s.cfg.Readiness.Obstacle(s.cfg.Local))
	targets, err := t.Targets(to)
	if err != nil {
		return best, err
	}
	best, causes := new(succession.Planner).Target(t, targets)
	if causes != "" {
		return best, cmp.Or[error](canceled(ctx), noSuccessorError{causes, best != protocol.NoNode})
	}
	return best, nil
}
