package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/raftversion"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// defaultTimeout bounds how long an entry without a deadline waits for Raft to take it.
const defaultTimeout = 2 * pace.Patience

// quiesceTimeout bounds how long Close waits for pending answers of Raft. Only a Raft whose
// disk hangs needs that long.
const quiesceTimeout = pace.PatienceShort

// Consensus is the interface to Raft for the rest of the project. It implements
// failover.Consensus. Its methods are safe for concurrent use once Start has returned;
// before that, call only Leadership and Close.
//
// Its errors wrap those of package failover: ErrNotLeader (nothing was done), ErrNoQuorum
// (nothing is known to have been done), ErrOutcomeUnknown (it may have been done, or may be
// done later) and ErrClosed. A canceled call has context.Canceled in place of ErrNoQuorum.
type Consensus struct {
	transport  *Transport
	notify     chan bool
	leadership chan machine.LeadershipChanged
	done       chan struct{}
	once       sync.Once
	closeErr   error          // of once
	tasks      sync.WaitGroup // what Start has started

	mu       sync.Mutex
	refused  error           // why Raft gets no more requests; nil while it runs
	answered <-chan struct{} // closed when asked is done; nil while refused is
	asked    sync.WaitGroup  // waits for answers of Raft; added to under mu while refused is nil
	resume   func()          // ends inbox.hold; nil unless Raft is being restarted

	state     State         // set by Start
	stores    Stores        // set by Start
	changedAt atomic.Uint64 // index of the last configuration that was committed here

	laterTerm  uint64      // the term to start from after Join
	compacting atomic.Bool // Compact runs

	proposals *proposals
	keys      keyLocks
	reads     readRounds
}

var _ failover.Consensus = (*Consensus)(nil)

// New returns a Consensus that uses t and closes it. Nothing runs before Start.
func New(t *Transport) *Consensus {
	return &Consensus{transport: t, notify: make(chan bool, notifyBuffer),
		leadership: make(chan machine.LeadershipChanged), done: make(chan struct{}), proposals: newProposals()}
}

// State is the replicated state.
type State interface {
	raft.FSM
	// Applied returns the index of the last command in the state. After Restart, Raft
	// repeats commands, and the state ignores those up to that index.
	Applied() uint64
}

// Start starts Raft. If the stores are empty, it writes first as the configuration. All
// nodes of a new cluster may do that, because they write the same one. If first is empty too,
// this node rejects every message of other nodes until Join is called. Start sets
// conf.NotifyCh.
func (c *Consensus) Start(conf *raft.Config, first raft.Configuration, state State, s Stores) error {
	if warning := raftversion.Warning(); warning != "" && conf.Logger != nil {
		conf.Logger.Warn(warning)
	}
	used, err := raft.HasExistingState(s.Log, s.Stable, s.Snapshots)
	if err != nil {
		return fmt.Errorf("start Raft: %w", err)
	}
	if !used && len(first.Servers) > 0 {
		if err := raft.BootstrapCluster(conf, s.Log, s.Stable, s.Snapshots, c.transport, first); err != nil {
			return fmt.Errorf("start Raft: write the first configuration: %w", err)
		}
	}
	apart := !used && len(first.Servers) == 0
	if apart {
		c.laterTerm = uint64(s.Epoch) // Raft writes a first configuration only if it has no term
	} else if err := raiseTerm(s.Stable, uint64(s.Epoch)); err != nil {
		return fmt.Errorf("start Raft: raise the term to %d: %w", s.Epoch, err)
	}
	c.transport.replaced.LogStore = s.Log
	c.transport.log.LogStore, c.transport.log.early = checkedLog{&c.transport.replaced, c.transport.failure}, c.mayGoOn
	s.Log = &c.transport.log
	c.state, c.stores = state, s
	c.transport.snapshots.SnapshotStore = s.Snapshots
	c.transport.snapshots.preparer, _ = state.(restorePreparer)
	r, err := c.newRaft(conf)
	if err != nil {
		return fmt.Errorf("start Raft: %w", err)
	}
	c.transport.apart.Store(apart)
	c.transport.serve(r)
	c.tasks.Go(func() { c.relay(c.change) })
	c.tasks.Go(c.keepTime)
	c.tasks.Go(c.stopAtFailure)
	return nil
}

// newRaft runs a Raft on the stores.
func (c *Consensus) newRaft(conf *raft.Config) (*raft.Raft, error) {
	conf.NotifyCh = c.notify
	c.transport.replaced.forget()
	c.transport.heartbeat.Store(int64(conf.HeartbeatTimeout))
	c.transport.replication.endurance.own.Store(int64(conf.LeaderLeaseTimeout))
	c.transport.elections.timeout.Store(int64(conf.ElectionTimeout))
	c.transport.elections.restraint.lift()
	r, err := failstop.NewRaft(c.transport.failure, conf, watchedFSM{c.state, c}, c.stores.Log, c.stores.Stable,
		c.transport.snapshots, openTransport{c.transport})
	if err != nil {
		return nil, err
	}
	if err := dropCoveredLog(c.stores.Log, r.LastIndex()); err != nil {
		return nil, errors.Join(fmt.Errorf("delete the log before the snapshot: %w", err), r.Shutdown().Error())
	}
	c.transport.run.Store(r)
	if err := c.Err(); err != nil { // stopAtFailure may have missed this Raft
		r.Shutdown()
		return nil, err
	}
	return r.Raft, nil
}

// mayGoOn reports whether Raft may go on before this node has stored entries. That is so while other
// nodes have to confirm them, too.
func (c *Consensus) mayGoOn(logs []*raft.Log) bool {
	r := c.Raft()
	if r == nil || r.State() != raft.Leader || len(votersOf(r)) < 2 {
		return false
	}
	return !slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration })
}

// Join makes this node take part in Raft after Start without a configuration. It writes first
// as the configuration, unless that is empty; then a leader has to add this node.
func (c *Consensus) Join(first raft.Configuration) error {
	if len(first.Servers) > 0 {
		if err := endingWith(c.transport.done, c.Raft().BootstrapCluster(first)).Error(); err != nil {
			return fmt.Errorf("write the first configuration: %w", err)
		}
		if c.laterTerm > 1 && c.laterTerm <= maxTermRaise {
			c.transport.elections.hearOfTerm(c.laterTerm)
		}
	}
	c.transport.apart.Store(false)
	return nil
}

// Leave makes this node take no more part in Raft. It rejects every message of other nodes, and
// asks for no votes.
func (c *Consensus) Leave() { c.transport.apart.Store(true) }

// Raft returns the running Raft, for changes of its configuration.
func (c *Consensus) Raft() *raft.Raft { return c.transport.current() }

// Close shuts Raft and its transport down, and closes the channel of leadership changes. It
// may be called again, and returns the same result.
//
// It first waits up to quiesceTimeout for pending answers.
func (c *Consensus) Close() error {
	c.once.Do(func() {
		c.quiesce(failover.ErrClosed)
		// Raft waits for its outgoing calls, and a snapshot can take minutes. Closing the
		// transport ends them.
		shutdown := func() error { return nil }
		if r := c.transport.run.Load(); r != nil {
			shutdown = r.Shutdown().Error
		}
		c.closeErr = errors.Join(c.transport.Close(), shutdown())
		c.transport.log.close()
		close(c.done)
	})
	c.tasks.Wait()
	return c.closeErr
}

// quiesce makes ask return why from now on, and waits for pending answers. It returns false
// if they do not come within quiesceTimeout, or if the node has failed.
//
// A running Raft answers every request, at the latest when it loses leadership. A Raft that
// has ended never answers the requests that it has not taken yet.
func (c *Consensus) quiesce(why error) bool {
	c.mu.Lock()
	c.refused = why
	if c.answered == nil {
		answered := make(chan struct{})
		c.answered = answered
		go func() { c.asked.Wait(); close(answered) }()
	}
	answered := c.answered
	c.mu.Unlock()
	limit := time.NewTimer(quiesceTimeout)
	defer limit.Stop()
	select {
	case <-answered:
		return true
	case <-limit.C:
		return false
	case <-c.transport.failure.Done():
		return false
	}
}

// ask runs f, which waits for an answer of Raft, and sends its result. After Close it sends
// ErrClosed.
func (c *Consensus) ask(f func() error) <-chan error {
	answer := make(chan error, 1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused != nil {
		answer <- c.refused
		return answer
	}
	c.asked.Go(func() { answer <- f() })
	return answer
}

// Leadership returns the channel of leadership changes.
func (c *Consensus) Leadership() <-chan machine.LeadershipChanged { return c.leadership }

// NewTerm makes this node, the leader, give up its term and stand for election in the next
// one. Raft sees a transfer of leadership from another node. That is always safe, because
// any node may stand at any time. A nil error means that this node no longer leads in this
// term; the voters decide who wins the next.
//
// Entries on their way are committed first, and further proposals wait, so that a planned change leaves no write
// in doubt. That takes at most half of the time of ctx: a leader that cannot commit must still get its new term.
func (c *Consensus) NewTerm(ctx context.Context) error {
	r := c.Raft()
	term := r.CurrentTerm()
	if r.State() != raft.Leader {
		return c.notLeader()
	}
	patience := c.transport.elections.patience()
	if deadline, bounded := ctx.Deadline(); bounded {
		patience = min(patience, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	release, _ := c.proposals.hold(limited, c.done)
	defer release()
	if r.State() != raft.Leader || r.CurrentTerm() != term { // it would depose its successor
		return nil
	}
	if err := c.transport.elections.standNow(ctx); err != nil {
		return fmt.Errorf("ask for a new term: %w", err)
	}
	return nil
}

// Stand makes this node a candidate now. A leader calls it after Restart, because the others would wait for it
// until their heartbeat timeout.
func (c *Consensus) Stand(ctx context.Context) error { return c.transport.elections.standNow(ctx) }

func (c *Consensus) servers() []raft.Server {
	future := c.Raft().GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// Voters returns the voters of the latest configuration, ascending.
func (c *Consensus) Voters() []protocol.NodeID { return votersOf(c.Raft()) }

// Leader returns the leader that Raft knows, and Raft's term.
func (c *Consensus) Leader() (protocol.NodeID, uint64) {
	_, id := c.Raft().LeaderWithID()
	return ParseServerID(id), c.Raft().CurrentTerm()
}

// LastContact returns when this node last heard from a leader, zero if it never has. For the
// leader it is when a quorum last followed it.
func (c *Consensus) LastContact() time.Time {
	t := c.transport
	if at, leads := t.followedAt(c.Raft().CurrentTerm()); leads {
		return time.Now().Add(at - t.clock())
	}
	return c.Raft().LastContact()
}
