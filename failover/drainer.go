package failover

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Drainer is implemented by a Database whose clients have sessions. Whenever a primary ends those on purpose, the
// driver calls PrepareHandover, Drain and StopWrites, in this order. ResumeWrites undoes Drain too.
//
// The driver skips PrepareHandover and Drain if the database reports that it cannot commit.
type Drainer interface {
	WriteStopper
	// PrepareHandover does what makes StopWrites short, such as a checkpoint. It must not disturb clients. It may
	// take until ctx ends. After an error the database serves on, unless the node shuts down or its quorum has changed.
	PrepareHandover(ctx context.Context, h Handover) error
	// Drain returns when the transactions that are open now have ended, or at the deadline of ctx. It may hold back
	// new transactions. Proxies have parked their sessions before the call. If the deadline passes, a handover for a
	// priority, a distance or a timeout is taken back, and tried again later.
	Drain(ctx context.Context)
}

// Handover is the argument of Drainer.PrepareHandover.
type Handover struct {
	// To is the next primary. It is NoNode if no other node takes over, as in a restart of the database.
	To protocol.NodeID
	// Progress tells operators what the preparation waits for, such as "writing a checkpoint". It does not block.
	Progress func(string)
}
