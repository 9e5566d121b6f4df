package gate

import (
	"context"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// clearFor keeps the node's own transactions away from a request with a CHECKPOINT, which the server refuses beside
// any transaction. The server looks only at the start, so a long checkpoint does not hold the node up until its end.
func (q *requests) clearFor(r *request) error {
	if !r.snapshots {
		return nil
	}
	if _, skipping, err := q.catchUp(); err != nil || skipping {
		return err
	}
	resume := q.gate.cfg.Suspend()
	go func() {
		defer resume()
		ctx, cancel := context.WithTimeout(q.ctx, pace.PatienceShort)
		defer cancel()
		_ = q.answers.await(ctx, func() bool { return r.done }) // the node goes on in either case
	}()
	return nil
}
