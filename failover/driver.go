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
	times   atomic.Pointer[times]
	machine *machine.Orchestrator // owned by run after Start
	journal journal
	started time.Time // of the process, for the time stamps of heartbeats

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	calls  sync.WaitGroup // every goroutine of the driver

	leaving context.Context // ends with Resign
	leave   context.CancelFunc

	mu             sync.Mutex
	queue          []machine.Input // inputs from calls and messages
	clusterChanged bool            // the replicated state has changed since run last read it
	status         DriverStatus
	tally          Tally
	confirmed      []protocol.NodeID // see ConfirmedVoters
	declined       []protocol.NodeID // have not taken over leadership, since the last node that did
	confirmedBy    protocol.WriteQuorum
	promoted       machine.EpochSeen // the latest completed promotion that another node reported
	proxies        map[uint64]bool   // the loops of WatchPrimary that park sessions
	lastProxy      uint64
	announced      *announcement // nil: no drain
	changed        chan struct{} // closed and replaced when status, promoted, announced or the cluster changes
	running        bool          // Start was called
	closed         chan struct{} // nil before Close; closed when Close has finished
	closeErr       error         // the result of Close

	wake          chan struct{}
	promised      chan struct{} // a promise is to be settled; see settlePromises
	promising     chan struct{} // semaphore: one promise at a time
	switching     chan struct{} // semaphore: one handover at a time
	position      atomic.Pointer[protocol.Position]
	lastRead      atomic.Pointer[positionRead] // of the position, by pollPosition
	seenRead      *positionRead                // lastRead, as last seen by run
	silentPolls   int                          // by run, since the database last returned its position
	lastLed       atomic.Uint64                // the last epoch in which the guard was opened
	stalled       bool                         // the disk is stalled, as last seen by run
	dead          []protocol.NodeID            // nodes that gossip had found dead, as last seen by run
	quorum        protocol.WriteQuorum         // the last one that the database was to prepare for
	resigning     atomic.Bool                  // Resign was called
	establishing  atomic.Bool                  // pollEstablished is committing
	vacating      atomic.Bool                  // a switchover for maintenance is in progress
	stopVacating  context.CancelFunc           // ends that switchover; owned by run
	renewing      atomic.Bool                  // a drain for a new write quorum is in progress
	drainedFor    atomic.Uint64                // the last epoch in which that drain has taken place
	progress      atomic.Pointer[string]       // see DriverStatus.Handover
	databaseCalls *databaseWorker
}

// NewDriver returns a driver. It does nothing before Start.
func NewDriver(cfg DriverConfig) (*Driver, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	d := &Driver{cfg: cfg.withDefaults(), started: time.Now(),
		tally:   Tally{Failovers: map[string]uint64{}, Steps: map[string]StepTally{}},
		changed: make(chan struct{}), wake: make(chan struct{}, 1), promised: make(chan struct{}, 1),
		promising: make(chan struct{}, 1), switching: make(chan struct{}, 1),
		proxies: map[uint64]bool{}, stopVacating: func() {}}
	d.leaving, d.leave = context.WithCancel(context.Background())
	d.progress.Store(new(string))
	d.ctx, d.cancel = context.WithCancelCause(context.Background())
	d.databaseCalls = newDatabaseWorker(d)
	d.times.Store(&times{d.cfg.Timing, d.cfg.Timeouts.Stall, d.cfg.PollInterval})
	d.position.Store(&protocol.Position{})
	d.lastRead.Store(&positionRead{})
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
	d.databaseCalls.demote(machine.Demote{Epoch: floor.Epoch})
	d.ClusterChanged()
	d.publish()
	d.calls.Go(d.run)
	d.calls.Go(d.databaseCalls.run)
	d.calls.Go(d.pollPosition)
	d.calls.Go(d.settlePromises)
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

// spawn starts a goroutine for a caller that is none of the driver's own. After Close nobody waits for it, and it ends
// by its context: a WaitGroup panics if it grows from zero during Wait.
func (d *Driver) spawn(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed != nil {
		go f()
		return
	}
	d.calls.Go(f)
}

// run owns the state machine.
func (d *Driver) run() {
	poll := time.NewTimer(d.nextPoll())
	defer poll.Stop()
	due := time.NewTimer(time.Hour)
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
			d.step(change, due)
			poll.Reset(d.nextPoll()) // a leader polls more often
		case <-d.wake:
			d.drain(due)
		case <-due.C:
			d.step(machine.Tick{}, due)
		case <-poll.C:
			poll.Reset(d.nextPoll())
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
	d.step(machine.RulesChanged{Rules: d.rules()}, due)
	if history := d.cfg.Cluster.History(); len(history) > 0 {
		last := history[len(history)-1]
		d.step(machine.PrimaryKnown{Primary: machine.Primary{Node: last.NodeID, Epoch: last.Epoch,
			Address: d.cfg.Cluster.Address(last.NodeID)}}, due)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.notifyWatchers()
}

// step feeds one input to the machine, starts its actions and sets the timer due.
func (d *Driver) step(in machine.Input, due *time.Timer) {
	out := d.machine.Step(time.Now(), in)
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
	d.notifyRun()
}

// ClusterChanged must be called after every change of the timeline history, the operators'
// rules or the addresses of databases. It does not block, so the caller may hold the lock
// of the replicated state.
func (d *Driver) ClusterChanged() {
	d.mu.Lock()
	d.clusterChanged = true
	d.mu.Unlock()
	d.notifyRun()
}

func (d *Driver) notifyRun() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// rules returns the operators' rules. A node without data adds itself to the witnesses,
// because that may not be committed yet.
func (d *Driver) rules() machine.Rules {
	rules := d.cfg.Cluster.Rules()
	if d.isWitness() {
		rules = rules.WithWitness(d.cfg.Local)
	}
	return rules
}

func (d *Driver) isWitness() bool {
	_, is := d.cfg.Database.(Witness)
	return is
}
