package route

import (
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
)

// Abandoned returns the error of a request that has failed only because ctx has ended.
func Abandoned(ctx context.Context, what string, unknown bool) error {
	err := ctx.Err()
	if cause := context.Cause(ctx); !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", err, cause)
	}
	if unknown {
		return fmt.Errorf("%s: %w: %w", what, failover.ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// RefuseSilent refuses a request because another node has not answered, unless the caller has canceled the question.
func RefuseSilent(ctx context.Context, format string, args ...any) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return Abandoned(ctx, "ask the other node", false)
	}
	return Refuse(format, args...)
}

// Refuse returns a *fsm.RefusedError.
func Refuse(format string, args ...any) error {
	return &fsm.RefusedError{Reason: fmt.Sprintf(format, args...)}
}

// ErrPledged is returned for what a node must not do until it has the state of the recovery that it is pledged to.
var ErrPledged = fmt.Errorf("%w: it waits for the state of a recovery", failover.ErrNotLeader)
