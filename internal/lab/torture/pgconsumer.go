package torture

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
)

const (
	// consumerIdle is how long a change of a member has to take before an operator reads the status.
	consumerIdle = 10 * time.Second
	// consumerPause is the time between two reads of a consumer.
	consumerPause = time.Second
)

// readOnWhenAdvised is the consumer of the workloads' logical slot, until ctx ends. A replica that is younger than the
// position of that slot can copy it only when the consumer has read on, and a primary does not leave before that.
//
// The consumer reads only while the status asks for it. So a change that waits without that advice, or in spite of
// following it, fails the run.
func (j *injector) readOnWhenAdvised(ctx context.Context) {
	noted := false
	for hold(ctx, j.scaled(consumerIdle)); ctx.Err() == nil; hold(ctx, consumerPause) {
		primary, err := j.primary(ctx)
		if err != nil {
			continue
		}
		verdict, _, err := j.cluster.API(primary.NodeID).Verdict(ctx)
		advice, advised := findings.Find(verdict.Findings, codes.PostgresSlotCopyBehind)
		if err != nil || !advised {
			continue
		}
		if !noted {
			j.note("the consumer reads on, because the status says: %s", advice.Text)
			noted = true
		}
		// PostgreSQL releases a slot's WAL only up to a record of the running transactions.
		_ = execute(ctx, j.cluster.Node(primary.NodeID), "SELECT pg_log_standby_snapshot()",
			"SELECT pg_replication_slot_advance('theirs', pg_current_wal_flush_lsn())")
	}
}
