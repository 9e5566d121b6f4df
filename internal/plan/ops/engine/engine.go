// Package engine has the questions that a node asks its database before a disruptive operation.
package engine

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Observable is a database that can tell what its clients do, without disturbing them.
type Observable interface {
	ClientActivity(ctx context.Context, within time.Duration) (ops.Activity, error)
}

// Limited is a database whose settings limit the number of nodes.
type Limited interface {
	// LimitFor returns why the settings are too low for so many nodes with data, with the remedy, or "".
	LimitFor(ctx context.Context, nodes int) (string, error)
}

// Restartable is a database that takes orders to restart.
type Restartable interface {
	// Restarting reports whether it carries out one, from the preparation until it works again. It does not block.
	Restarting() bool
}

// BackupSource is a database whose replicas serve backups that do not outlast a promotion.
type BackupSource interface {
	// BacksUp reports whether one is under way. It does not block.
	BacksUp() bool
}

// Consumed is a database whose consumers must not go on unawares after an operator has accepted a loss.
type Consumed interface {
	// LogicalSlots names those consumers. It needs no running server.
	LogicalSlots() []string
	// UseForcedAfter takes a function that returns the epoch after which the cluster's last permit accepts a loss, or 0.
	UseForcedAfter(epoch func() protocol.Epoch)
}

// SlotKeeper is a database whose replicas copy replication slots from the primary, and from no other node.
type SlotKeeper interface {
	// FailoverSlots returns how many of those this node has in a usable state. It does not block.
	FailoverSlots() int
}

// Progressing is a database that tells how far it has got with its orders.
type Progressing interface {
	// Progress describes those that run or wait. It does not block.
	Progress() []ops.Progress
}

// Inheriting is a database whose data can come with the settings of a former cluster, as after a restore.
type Inheriting interface {
	// InheritedSettings returns them until ForgetInherited, which follows their commit. Otherwise it returns nil.
	InheritedSettings() (map[string]string, error)
	ForgetInherited() error
}

// Delegating is a database in which one part answers these questions, and implements ops.Engine.
type Delegating interface{ Operations() ops.Engine }

// As returns a database, or the part to which it delegates, as a T.
func As[T any](db any) (T, bool) {
	if whole, delegates := db.(Delegating); delegates {
		db = whole.Operations()
	}
	part, is := db.(T)
	return part, is
}
