package consensus

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// defaultTimeout bounds how long an entry without a deadline waits for Raft to take it.
const defaultTimeout = 10 * time.Second

// quiesceTimeout bounds how long Close waits for pending answers of Raft. Only a Raft whose
// disk hangs needs that long.
const quiesceTimeout = 2 * time.Second

// Consensus is the interface to Raft for the rest of the project. It implements
// failover.Consensus. Its methods are safe for concurrent use once Start has returned;
// before that, call only Leadership and Close.
//
// Its errors wrap those of package failover: ErrNotLeader (nothing was done), ErrNoQuorum
// (nothing is known to have been done), ErrOutcomeUnknown (it may have been done, or may be
// done later) and ErrClosed.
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
	resume   func()          // ends Transport.hold; nil unless Raft is being restarted

	state     State         // set by Start
	stores    Stores        // set by Start
	changedAt atomic.Uint64 // index of the last configuration that was committed here

	laterTerm uint64 // the term to start from after Join

	proposals *proposals
	keys      keyLocks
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
	c.transport.early.LogStore, c.transport.early.early = &c.transport.replaced, c.mayGoOn
	s.Log = &c.transport.early
	c.state, c.stores = state, s
	c.transport.log, c.transport.snapshots.SnapshotStore = s.Log, s.Snapshots
	c.transport.preparer, _ = state.(restorePreparer)
	r, err := c.newRaft(conf)
	if err != nil {
		return fmt.Errorf("start Raft: %w", err)
	}
	c.transport.apart.Store(apart)
	c.transport.serve(r)
	c.tasks.Go(func() { c.relay(c.change) })
	c.tasks.Go(c.detectSilence)
	return nil
}

// newRaft runs a Raft on the stores.
func (c *Consensus) newRaft(conf *raft.Config) (*raft.Raft, error) {
	conf.NotifyCh = c.notify
	c.transport.replaced.forget()
	c.transport.election.Store(int64(conf.ElectionTimeout))
	r, err := raft.NewRaft(conf, watchedFSM{c.state, c}, c.stores.Log, c.stores.Stable,
		&c.transport.snapshots, openTransport{c.transport})
	if err != nil {
		return nil, err
	}
	if err := dropCoveredLog(c.stores.Log, r.LastIndex()); err != nil {
		return nil, errors.Join(fmt.Errorf("delete the log before the snapshot: %w", err), r.Shutdown().Error())
	}
	return r, nil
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
		if err := c.Raft().BootstrapCluster(first).Error(); err != nil {
			return fmt.Errorf("write the first configuration: %w", err)
		}
		if c.laterTerm > 1 && c.laterTerm <= maxTermRaise {
			c.transport.hearOfTerm(c.laterTerm)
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
		if r := c.Raft(); r != nil {
			shutdown = r.Shutdown().Error
		}
		c.closeErr = errors.Join(c.transport.Close(), shutdown())
		c.transport.early.close()
		close(c.done)
	})
	c.tasks.Wait()
	return c.closeErr
}

// quiesce makes ask return why from now on, and waits for pending answers. It returns false
// if they do not come within quiesceTimeout.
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

// CommitNoop commits an entry that changes nothing and returns its term.
//
// The term is correct for this reason: an entry gets the term that Raft is in when the
// leader appends it, which happens between the two readings below. Raft's term never
// decreases, so if both readings are equal, it is the term of the entry. Success means that
// the entry is committed and applied here. So this node was the leader of that term, and
// its state machine has everything that was committed before.
func (c *Consensus) CommitNoop(ctx context.Context) (protocol.Epoch, error) {
	noop, err := command.Encode(command.Noop{})
	if err != nil {
		return 0, err
	}
	before := c.Raft().CurrentTerm()
	if _, _, err := c.Propose(ctx, noop); err != nil {
		return 0, fmt.Errorf("commit the leader's first entry: %w", err)
	}
	if after := c.Raft().CurrentTerm(); after != before {
		return 0, fmt.Errorf("commit the leader's first entry: %w: the term went from %d to %d meanwhile",
			failover.ErrNotLeader, before, after)
	}
	c.prove(before)
	return protocol.Epoch(before), nil
}

// prove records that this node has committed an entry of its own in term.
func (c *Consensus) prove(term uint64) {
	proven := &c.transport.proven
	for old := proven.Load(); old < term && !proven.CompareAndSwap(old, term); old = proven.Load() {
	}
}

// CommitFork commits a line of the timeline history. The error wraps fsm.ErrRefused if the
// state machine refuses it.
func (c *Consensus) CommitFork(ctx context.Context, f protocol.Fork) error {
	write, err := fsm.ForkCommand(f)
	if err != nil {
		return fmt.Errorf("commit the fork of epoch %d: %w", f.Epoch, err)
	}
	if err := c.commit(ctx, write); err != nil {
		return fmt.Errorf("commit the fork of epoch %d: %w", f.Epoch, err)
	}
	c.spread(ctx)
	return nil
}

// CommitPermit commits an exception to the rules for one node.
func (c *Consensus) CommitPermit(ctx context.Context, p machine.Permit) error {
	write, err := fsm.PermitCommand(fsm.Permit{NodeID: p.Node, After: p.After, Lossless: p.Lossless,
		Mark: fsm.Mark{At: time.Now().UTC(), Reason: "a planned switchover"}})
	if err == nil {
		err = c.commit(ctx, write)
	}
	if err != nil {
		return fmt.Errorf("commit the permit for node %d: %w", p.Node, err)
	}
	return nil
}

// CommitEstablished commits that a write quorum has the timeline of epoch.
func (c *Consensus) CommitEstablished(ctx context.Context, epoch protocol.Epoch) error {
	if err := c.commit(ctx, fsm.EstablishedCommand(epoch)); err != nil {
		return fmt.Errorf("commit that a quorum has the timeline of epoch %d: %w", epoch, err)
	}
	return nil
}

// commit commits a write. The error may be a refusal of the state machine.
func (c *Consensus) commit(ctx context.Context, write command.KvWrite) error {
	data, err := command.Encode(write)
	if err != nil {
		return err
	}
	response, _, err := c.propose(ctx, proposal{data: data, urgent: true})
	if err != nil {
		return err
	}
	if result, is := response.(fsm.Result); is {
		return result.Err()
	}
	return nil
}

// spread proposes one more entry and does not wait for it. Followers learn of a commit with
// the next message, and this entry is one. So their databases follow the new primary at
// once.
func (c *Consensus) spread(ctx context.Context) {
	deadline, bounded := ctx.Deadline()
	noop, err := command.Encode(command.Noop{})
	if err == nil && bounded {
		c.Raft().Apply(noop, max(time.Until(deadline), time.Millisecond))
	}
}

// Propose commits data, an encoded command, if this node leads. It returns the answer of
// the state machine and the index of the entry. If the answer is an error, Propose returns
// it: the entry is committed, and this node could not apply it.
//
// Propose waits while leadership is being transferred, and while maxUnderWay bytes of
// earlier proposals are not committed. A write of a key also waits for
// conditional writes of that key (ProposeIf). Data that is not a command is rejected.
func (c *Consensus) Propose(ctx context.Context, data []byte) (response any, index uint64, err error) {
	return c.propose(ctx, proposal{data: data})
}

// proposal is a command on its way to Raft.
type proposal struct {
	data   []byte
	term   uint64 // in which it must be appended; 0: any
	urgent bool   // does not wait for other proposals to be committed: a failover depends on it
}

func (c *Consensus) propose(ctx context.Context, p proposal) (response any, index uint64, err error) {
	return c.begin(ctx, p)()
}

// Submit passes data to Raft like Propose, and returns a function that waits for the outcome. Entries
// that one goroutine submits in a row are stored together.
func (c *Consensus) Submit(ctx context.Context, data []byte) (wait func() (response any, index uint64, err error)) {
	return c.begin(ctx, proposal{data: data})
}

func (c *Consensus) begin(ctx context.Context, p proposal) (wait waiter) {
	keys, err := writtenKeys(p.data)
	if err != nil {
		return failed(err)
	}
	unlock, err := c.keys.share(ctx, c.done, keys)
	if err != nil {
		return failed(err)
	}
	return c.apply(ctx, p, unlock)
}

// waiter waits for the outcome of an entry.
type waiter = func() (response any, index uint64, err error)

func failed(err error) waiter { return func() (any, uint64, error) { return nil, 0, err } }

// apply passes p to Raft. It calls unlock when Raft knows the outcome, which may be after
// ctx has ended.
func (c *Consensus) apply(ctx context.Context, p proposal, unlock func()) waiter {
	size := len(p.data)
	if p.urgent {
		size = 0
	}
	if err := c.proposals.enter(ctx, c.done, size); err != nil {
		unlock()
		return failed(err)
	}
	told := func() {
		c.proposals.leave(size)
		unlock()
	}
	timeout := defaultTimeout
	if deadline, bounded := ctx.Deadline(); bounded {
		timeout = time.Until(deadline)
	}
	if timeout <= 0 || ctx.Err() != nil {
		told()
		return failed(fmt.Errorf("%w: no time left to propose", failover.ErrNoQuorum))
	}
	entry := raft.Log{Data: p.data}
	if p.term != 0 {
		// It may have waited for long. KeepTerms would reject it too, at a higher price.
		if c.Raft().CurrentTerm() != p.term {
			told()
			return failed(c.notLeader())
		}
		entry.Extensions = binary.LittleEndian.AppendUint64([]byte(termMark), p.term)
	}
	future := c.Raft().ApplyLog(entry, timeout)
	known := c.ask(func() error { return c.translate(outcome{endingWith(c.done, future), told}.Error()) })
	return func() (any, uint64, error) {
		if err := await(ctx, known); err != nil {
			return nil, 0, err
		}
		response := future.Response()
		if failed, is := response.(error); is {
			return nil, future.Index(), fmt.Errorf("committed, but not applied here: %w", failed)
		}
		return response, future.Index(), nil
	}
}

// ReadIndex returns an index with this property: a state that has applied it contains every
// write that was acknowledged before ReadIndex was called. It works on the leader only.
//
// The commit index of a leader has that property if an entry of the leader's own term is
// committed, and if the node still led when the read began. So ReadIndex commits such an
// entry if there is none yet, reads the commit index, and waits until a quorum has
// confirmed a message that was sent after the read began.
//
// Raft's VerifyLeader is not enough. It also counts answers to earlier messages, and those
// of non-voters, so a leader that was just resumed could read stale data. Here it only
// makes Raft send heartbeats at once, and reports a lost leadership.
func (c *Consensus) ReadIndex(ctx context.Context) (uint64, error) {
	began := c.transport.clock()
	term, err := c.ownTerm(ctx)
	if err != nil {
		return 0, fmt.Errorf("read index: %w", err)
	}
	index := c.Raft().CommitIndex()
	// It ends with the leadership.
	failed := c.ask(func() error { return c.translate(endingWith(c.done, c.Raft().VerifyLeader()).Error()) })
	if err := c.transport.awaitQuorum(ctx, protocol.Epoch(term), began, failed); err != nil {
		return 0, fmt.Errorf("read index: %w", ofRead(ctx, err))
	}
	return index, nil
}

// ownTerm returns the term in which this node leads, once an entry of its own is committed
// in that term and applied here. Its errors are those of a read: nothing was done.
func (c *Consensus) ownTerm(ctx context.Context) (uint64, error) {
	term := c.Raft().CurrentTerm()
	if c.Raft().State() != raft.Leader {
		return 0, c.notLeader()
	}
	if c.transport.proven.Load() == term {
		return term, nil
	}
	epoch, err := c.CommitNoop(ctx)
	return uint64(epoch), ofRead(ctx, err)
}

// ofRead converts the error of a step of a read to that of the read. A read changes
// nothing, so its outcome is never unknown. Any other failure means that this leadership
// has ended. Then another leader can be asked, unless ctx has ended.
func ofRead(ctx context.Context, err error) error {
	switch unknown := errors.Is(err, failover.ErrOutcomeUnknown); {
	case err == nil, !unknown && (errors.Is(err, failover.ErrNotLeader) || errors.Is(err, failover.ErrNoQuorum)):
		return err
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %s", failover.ErrNoQuorum, err.Error())
	case errors.Is(err, failover.ErrClosed):
		return fmt.Errorf("%w: %s", failover.ErrClosed, err.Error())
	}
	return fmt.Errorf("%w: %s", failover.ErrNotLeader, err.Error())
}

// NewTerm makes this node, the leader, give up its term and stand for election in the next
// one. Raft sees a transfer of leadership from another node. That is always safe, because
// any node may stand at any time. A nil error means that this node no longer leads in this
// term; the voters decide who wins the next.
func (c *Consensus) NewTerm(ctx context.Context) error {
	if c.Raft().State() != raft.Leader {
		return c.notLeader()
	}
	if err := c.transport.standNow(ctx); err != nil {
		return fmt.Errorf("ask for a new term: %w", err)
	}
	return nil
}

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

// await waits for a future and translates its error. The goroutine behind it ends with the
// future, which Raft answers at the latest when leadership ends.
func (c *Consensus) await(ctx context.Context, future raft.Future) error {
	return await(ctx, c.ask(func() error { return c.translate(endingWith(c.done, future).Error()) }))
}

// await waits for the outcome of something that Raft has taken.
func await(ctx context.Context, known <-chan error) error {
	select {
	case err := <-known:
		if refused := errors.Is(err, failover.ErrClosed) || errors.Is(err, errRestarting); refused &&
			!errors.Is(err, failover.ErrOutcomeUnknown) {
			err = fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, err) // Raft has the entry already
		}
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// outcome is a future that calls a function when its outcome is known.
type outcome struct {
	raft.Future
	told func()
}

func (o outcome) Error() error {
	defer o.told()
	return o.Future.Error()
}

// translate converts Raft's errors to those of package failover. The outcome of an unknown
// error is unknown.
func (c *Consensus) translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, errOtherTerm):
		return c.notLeader()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: Raft did not take the entry in time", failover.ErrNoQuorum)
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, failover.ErrClosed)
	}
	return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, err)
}

func (c *Consensus) notLeader() error {
	leader, _ := c.Leader()
	return &failover.NotLeaderError{Leader: leader}
}
