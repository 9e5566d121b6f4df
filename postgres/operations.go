package postgres

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

// operations is the engine's part in the admission of disruptive operations.
type operations struct {
	state    *role.State
	limits   *health.Reviewer
	sessions *primary.Handover
	follower *replica.Follower
	restarts *atomic.Int32 // the ordered ones that are under way
	backups  *health.BackupWatch
	inheritance
}

var (
	_ engine.Delegating   = (*DB)(nil)
	_ engine.Limited      = operations{}
	_ engine.Restartable  = operations{}
	_ engine.BackupSource = operations{}
	_ engine.Consumed     = operations{}
	_ engine.SlotKeeper   = operations{}
	_ engine.Progressing  = operations{}
	_ engine.Observable   = operations{}
)

// Operations returns the part that takes the node's questions about disruptive operations. Only the node calls it.
func (db *DB) Operations() ops.Engine { return db.operations }

// UseOperations tells the engine what a restart or a new copy could disturb.
func (o operations) UseOperations(running func() ops.Running) {
	o.state.Update(func(cur *role.Standing) { cur.Operations = running })
}

// LimitFor returns which settings are too low for so many nodes with data, or "".
func (o operations) LimitFor(ctx context.Context, nodes int) (string, error) {
	low, err := o.limits.Outgrown(ctx, nodes)
	var texts []string
	for _, f := range low {
		texts = append(texts, f.Text)
	}
	return strings.Join(texts, "; "), err
}

// ClientActivity tells whether a handover would disturb clients.
func (o operations) ClientActivity(ctx context.Context, within time.Duration) (ops.Activity, error) {
	return o.sessions.Activity(ctx, within)
}

// Restarting reports whether an ordered restart is under way.
func (o operations) Restarting() bool { return o.restarts.Load() > 0 }

// BacksUp reports whether this replica serves a base backup.
func (o operations) BacksUp() bool { return o.backups.Seen.Load() }

// LogicalSlots returns the names of the logical slots of this node and of its last primary.
func (o operations) LogicalSlots() []string { return data.LogicalSlots(o.sessions.Server.Home) }

// FailoverSlots returns how many logical failover slots this node could serve as primary.
func (o operations) FailoverSlots() int { return o.sessions.Slots.Usable() }

// UseForcedAfter tells the engine which failover an operator has forced.
func (o operations) UseForcedAfter(epoch func() protocol.Epoch) {
	o.state.Update(func(cur *role.Standing) { cur.ForcedAfter = epoch })
}

// Progress describes the ordered restart and the ordered copy.
func (o operations) Progress() []ops.Progress { return o.follower.Progress(o.Restarting()) }
