package failover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Driver runs the failovers of one node. It feeds a machine.Orchestrator with events from
// Raft, other nodes and the clock, and carries out its actions.
//
// One goroutine owns the state machine and never blocks. Calls of the database, of Raft and
// of other nodes run in goroutines with deadlines, and come back as inputs. The methods of
// Driver are safe for concurrent use.
type Driver struct {
	cfg     DriverConfig
	times   pacer
	machine *machine.Orchestrator // owned by run after Start
	journal journal

	board         *board
	surveyor      *surveyor
	handovers     *handovers
	databaseCalls *databaseWorker

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	calls  sync.WaitGroup // every goroutine of the driver

	mu             sync.Mutex
	queue          []machine.Input // inputs from calls and messages
	clusterChanged bool            // the replicated state has changed since run last read it
	tally          Tally
	confirmed      []protocol.NodeID // see ConfirmedVoters
	confirmedBy    protocol.WriteQuorum
	running        bool          // Start was called
	closed         chan struct{} // nil before Close; closed when Close has finished
	closeErr       error         // the result of Close

	wake         chan struct{}
	promised     chan struct{}        // a promise is to be settled; see settlePromises
	promising    chan struct{}        // semaphore: one promise at a time
	seenRead     *positionRead        // board.lastRead, as last seen by run
	silentPolls  int                  // by run, since the database last returned its position
	lastLed      atomic.Uint64        // the last epoch in which the guard was opened
	stalled      bool                 // the disk is stalled, as last seen by run
	dead         []protocol.NodeID    // nodes that gossip had found dead, as last seen by run
	quorum       protocol.WriteQuorum // the last one that the database was to prepare for
	resigning    atomic.Bool          // Resign or Leave was called
	establishing atomic.Bool          // pollEstablished is committing
	renewing     atomic.Bool          // a drain for a new write quorum is in progress
	drainedFor   atomic.Uint64        // the last epoch in which that drain has taken place
}

// NewDriver returns a driver. It does nothing before Start.
func NewDriver(cfg DriverConfig) (*Driver, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	d := &Driver{cfg: cfg.withDefaults(), tally: Tally{Failovers: map[string]uint64{}, Steps: map[string]StepTally{}},
		wake: make(chan struct{}, 1), promised: make(chan struct{}, 1), promising: make(chan struct{}, 1)}
	d.ctx, d.cancel = context.WithCancelCause(context.Background())
	d.times.cfg = &d.cfg
	d.times.Store(&times{d.cfg.Timing, d.cfg.Timeouts.Stall, d.cfg.PollInterval})
	d.board = newBoard(&d.cfg)
	d.surveyor = &surveyor{cfg: &d.cfg, times: &d.times, board: d.board}
	if reports, knows := cfg.Readiness.(tableUser); knows {
		reports.UseTable(d.surveyor.table)
	}
	d.handovers = &handovers{cfg: &d.cfg, times: &d.times, board: d.board, surveyor: d.surveyor, life: d.ctx,
		post: d.post, record: d.record, turn: make(chan struct{}, 1)}
	d.handovers.leaving, d.handovers.leave = context.WithCancel(context.Background())
	d.databaseCalls = &databaseWorker{d: d, wake: make(chan struct{}, 1), cancel: func(error) {}}
	return d, nil
}

// Start fences the database at the durable floor before any other call, and makes it a
// replica: a node that starts is not primary until it has won a new epoch. Then it follows
// Raft's leadership. After an error nothing is running, and Start may be called again.
func (d *Driver) Start(ctx context.Context) error {
	d.mu.Lock()
	again := d.running || d.closed != nil
	d.running = true
	d.mu.Unlock()
	if again {
		return fmt.Errorf("start failover: already started, or %w", ErrClosed)
	}
	floor := d.cfg.Floor.Current()
	d.cfg.Guard.CloseBelow(floor.Epoch+1, errors.New("the node was restarted")) // I2
	d.cfg.Lease.Bar(floor.Epoch)                                                // I5
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Database)
	defer cancel()
	if err := d.cfg.Database.Fence(ctx, floor.Epoch); err != nil {
		d.mu.Lock()
		d.running = false
		d.mu.Unlock()
		return fmt.Errorf("start failover: fence the database at epoch %d: %w", floor.Epoch, err)
	}
	d.machine = machine.New(d.cfg.Local, floor.Epoch, d.times.Load().Timing)
	d.machine.RememberIn(&d.surveyor.planner.Memory)
	d.databaseCalls.demote(machine.Demote{Epoch: floor.Epoch})
	d.ClusterChanged()
	d.publish()
	d.calls.Go(d.run)
	d.calls.Go(d.databaseCalls.run)
	d.calls.Go(d.pollPosition)
	d.calls.Go(d.settlePromises)
	d.calls.Go(d.followPlanner)
	return nil
}

// Close stops the driver. It closes the guard for good, demotes the database if it was
// promoted, and waits for every goroutine of the driver. It returns an error if a call of
// the database does not return in time; that call is then still running. Further calls
// return the same result.
func (d *Driver) Close() error {
	d.cfg.Guard.CloseBelow(math.MaxUint64, ErrClosed)
	d.mu.Lock()
	if d.closed != nil {
		closed := d.closed
		d.mu.Unlock()
		<-closed
		return d.closeErr
	}
	d.closed = make(chan struct{})
	running := d.running
	d.mu.Unlock()
	d.cancel(ErrClosed)
	if running {
		finished := make(chan struct{})
		go func() { d.calls.Wait(); close(finished) }()
		limit := time.NewTimer(2 * d.cfg.Timeouts.Database)
		defer limit.Stop()
		select {
		case <-finished:
		case <-limit.C:
			d.closeErr = fmt.Errorf("close failover: a call of the database has not returned within %v",
				2*d.cfg.Timeouts.Database)
		}
	}
	d.journal.close()
	close(d.closed)
	return d.closeErr
}

// run owns the state machine.
func (d *Driver) run() {
	poll := time.NewTimer(d.nextPoll(false))
	defer poll.Stop()
	due := time.NewTimer(math.MaxInt64)
	defer due.Stop()
	leadership := d.cfg.Raft.Leadership()
	for d.ctx.Err() == nil {
		select {
		case <-d.ctx.Done():
			return
		case change, open := <-leadership:
			if !open {
				leadership, change = nil, machine.LeadershipChanged{} // Raft has stopped
			}
			if change.Leading {
				change.Campaign.LastContact = d.lastContact(change.Term)
			}
			change.Planned = d.handovers.switched.Swap(false)
			d.step(change, due)
			poll.Reset(d.nextPoll(false)) // a leader polls more often
		case <-d.wake:
			d.drain(due)
		case <-due.C:
			d.step(machine.Tick{}, due)
		case <-poll.C:
			poll.Reset(d.nextPoll(false))
			d.poll(due)
		}
	}
}

// lastContact returns when this node last supported a leader of a term before term. It is
// zero if there was none, or if this node was primary since.
func (d *Driver) lastContact(term uint64) time.Time {
	age, epoch := d.cfg.Lease.Age(protocol.Epoch(term))
	if epoch == 0 || protocol.Epoch(d.lastLed.Load()) > epoch {
		return time.Time{}
	}
	return time.Now().Add(-age)
}

// drain feeds the queued inputs to the machine, in order.
func (d *Driver) drain(due *time.Timer) {
	d.mu.Lock()
	inputs, clusterChanged := d.queue, d.clusterChanged
	d.queue, d.clusterChanged = nil, false
	d.mu.Unlock()
	for _, in := range inputs {
		d.step(in, due)
	}
	if !clusterChanged {
		return
	}
	d.databaseCalls.established(d.cfg.Cluster.Established())
	d.step(machine.RulesChanged{Rules: d.cfg.rules()}, due)
	if history := d.cfg.Cluster.History(); len(history) > 0 {
		last := history[len(history)-1]
		d.step(machine.PrimaryKnown{Primary: machine.Primary{Node: last.NodeID, Epoch: last.Epoch,
			Address: d.cfg.Cluster.Address(last.NodeID)}}, due)
	}
	d.board.change(func() {})
}

// step feeds one input to the machine, starts its actions and sets the timer due.
func (d *Driver) step(in machine.Input, due *time.Timer) {
	var out machine.Output
	switch in.(type) {
	case machine.LeadershipChanged, machine.Prepared, machine.LeadershipOffered: // the machine may begin a wait
		d.step(machine.TimingChanged{Timing: d.times.far().Timing}, due)
	}
	d.surveyor.plan(func(*succession.Planner) { out = d.machine.Step(time.Now(), in) })
	for _, action := range out.Actions {
		d.perform(action)
	}
	if out.Wake.IsZero() {
		due.Stop()
	} else {
		due.Reset(max(0, time.Until(out.Wake)))
	}
	d.publish()
}

// post queues an input for the machine. It does not block.
func (d *Driver) post(in machine.Input) {
	d.mu.Lock()
	d.queue = append(d.queue, in)
	d.mu.Unlock()
	poke(d.wake)
}

// ClusterChanged must be called after every change of the timeline history, the operators'
// rules or the addresses of databases. It does not block, so the caller may hold the lock
// of the replicated state.
func (d *Driver) ClusterChanged() {
	d.mu.Lock()
	d.clusterChanged = true
	d.mu.Unlock()
	poke(d.wake)
}
