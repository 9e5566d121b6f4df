package embedded

import (
	"context"
	"fmt"
	"sync"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Database is a database without data that records its calls.
type Database struct {
	mu       sync.Mutex
	position protocol.Position
	floor    protocol.Epoch
	primary  protocol.Epoch // epoch of its promotion; 0: a replica
	follows  ha.Demotion
	reports  ha.Condition
	writing  time.Time // start of the failure; zero: none
	confirm  func()    // Promotion.Acknowledging, which the model does not call
}

func (d *Database) Position(context.Context) (protocol.Position, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.position, nil
}

func (d *Database) Fence(_ context.Context, epoch protocol.Epoch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.floor = max(d.floor, epoch)
	return nil
}

func (d *Database) Promote(_ context.Context, p ha.Promotion) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.Epoch < d.floor {
		return fmt.Errorf("epoch %d is fenced off by %d", p.Epoch, d.floor)
	}
	d.primary, d.confirm = p.Epoch, p.Acknowledging
	return nil
}

func (d *Database) Demote(_ context.Context, to ha.Demotion) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.primary, d.follows = 0, to
	return nil
}

func (d *Database) following() protocol.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.follows.Primary
}

func (d *Database) Condition() ha.Condition {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reports
}

func (d *Database) report(c ha.Condition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reports = c
}

// WriteInFlight implements WriteWatcher.
func (d *Database) WriteInFlight() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writing
}

func (d *Database) setWriting(since time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writing = since
}
