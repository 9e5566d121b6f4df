package failover

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// DriverStatus is what a node knows about the primary and about itself.
type DriverStatus struct {
	State machine.State
	// Role is primary while the database is promoted and the guard is open, standalone for a
	// witness, and replica otherwise.
	Role    protocol.NodeRole
	Leading bool // this node is Raft's leader, as last reported
	// Epoch is the epoch of Primary. During an election it is the epoch that this node
	// stands for.
	Epoch          protocol.Epoch
	Floor          protocol.Epoch  // the highest epoch that this node has promised itself to
	Primary        protocol.NodeID // NoNode if unknown
	PrimaryAddress string
	Position       protocol.Position // of this node's database, as last read
	// Blocked is the reason why there is no primary. It is empty if there is one.
	Blocked string
	// Ineligible is the rule that keeps this node from becoming primary. It is empty if
	// there is none.
	Ineligible string
	// Deprecated: Use Ineligible.
	Aside string
	// CoolDownUntil is the end of the time in which other nodes are preferred to this one.
	CoolDownUntil time.Time
	// Handover is the reason and the present step of a planned end of this primary's sessions. It is empty if there is
	// none.
	Handover string
	// Resigned is when this node last gave up a primacy that could not commit, zero if it has not since its start.
	Resigned time.Time
	// Postponed describes the handover of this primary that waits for a quiet moment. It is empty if there is none.
	Postponed string
}

// Status returns the current status. It does not block.
func (d *Driver) Status() DriverStatus { return d.board.read() }

// publish makes the status of the machine visible to other goroutines.
func (d *Driver) publish() {
	m := d.machine.Status()
	status := DriverStatus{State: m.State, Leading: m.Leading, Epoch: m.Epoch,
		Primary: m.Primary.Node, PrimaryAddress: m.Primary.Address,
		Blocked: m.Blocked, Ineligible: m.Ineligible, Aside: m.Ineligible, CoolDownUntil: m.CoolDownUntil}
	if status.Primary != protocol.NoNode && status.Primary != d.cfg.Local {
		// A leader of a later term may never ask for a ballot, or never win it.
		if leader, term := d.cfg.Raft.Leader(); leader != protocol.NoNode && protocol.Epoch(term) > m.Primary.Epoch {
			status.Primary, status.PrimaryAddress = protocol.NoNode, ""
			status.Blocked = cmp.Or(m.Blocked, fmt.Sprintf("node %d leads in Raft, and is not primary yet", leader))
		}
	}
	d.mu.Lock()
	d.confirmed, d.confirmedBy = m.Confirmed, m.ConfirmedBy
	d.mu.Unlock()
	if status != d.board.status { // only this function writes it
		d.board.change(func() { d.board.status = status })
	}
}

// ConfirmedVoters returns the voters by whose quorum the database of this primary counts,
// once that quorum has everything that was written before. Otherwise it returns nil.
//
// The voters may be changed by one node only while this returns the current ones. Then the
// quorum that has a write and the majority that elects the next primary have a node in
// common, before and after the change (I3).
func (d *Driver) ConfirmedVoters() []protocol.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.confirmed
}

// ConfirmedQuorum returns the write quorum that has everything that this primary and all earlier
// ones have acknowledged, and counts for all that it writes. It is zero if there is none yet.
func (d *Driver) ConfirmedQuorum() protocol.WriteQuorum {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.confirmedBy
}

// Subscribe returns a channel of all records from now on. It is closed when ctx ends or the
// driver is closed. A slow reader loses the oldest records, and receives a record named
// RecordsSkipped instead.
func (d *Driver) Subscribe(ctx context.Context) <-chan Record { return d.journal.subscribe(ctx) }

// Journal returns the records with a Seq above after, oldest first. The driver keeps the
// last 4096 records.
func (d *Driver) Journal(after uint64) []Record { return d.journal.after(after) }

// Heartbeat returns this node's heartbeat to other nodes. It does not block. Its Epoch is
// the floor. Its TimestampUS increases as long as the process runs, even if the wall clock
// is set back.
func (d *Driver) Heartbeat() protocol.Heartbeat { return d.board.heartbeat() }

// pollPosition reads the position of the database at every poll interval, and less often while it stands still.
// pollDatabase counts from the last answer, so it notices a database that hangs no later.
func (d *Driver) pollPosition() {
	var before protocol.Position
	for {
		ctx, cancel := context.WithTimeout(d.ctx, d.cfg.Timeouts.Database)
		position, err := d.board.readPosition(ctx)
		if last := d.board.lastRead.Swap(&positionRead{err}); err == nil && last.err != nil {
			d.databaseCalls.again()
		}
		if err != nil && d.ctx.Err() == nil {
			d.cfg.Logger.Debug("cannot read the position of the database", "error", err)
		}
		cancel()
		if !pause(d.ctx, d.nextPoll(err == nil && position == before)) {
			return
		}
		before = position
	}
}

func (s DriverStatus) primaryOf(e protocol.Epoch) bool {
	return s.Role == protocol.RolePrimary && s.Epoch == e
}
