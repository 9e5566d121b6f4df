package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// Inner is the transport that carries the messages: *raft.NetworkTransport or, in tests,
// *raft.InmemTransport.
type Inner interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Transport is the raft.Transport of a node. All Raft messages pass through it: outgoing
// ones through the methods that Raft calls, incoming ones through pump, one at a time. It
// adds the following to Inner.
//
//   - Heartbeats go through Raft's main loop, because SetHeartbeatHandler does nothing.
//     Raft's fast path for them can confirm a term after a vote for the next one.
//   - Raft stores and sends peers as "ID@address". So a vote on disk names its candidate,
//     even if the address changes.
//   - RequestPreVote is forwarded. Without it, Raft would not use pre-votes.
//   - TimeoutNow is accepted from the current leader only. Otherwise any peer could depose
//     a healthy leader. The node can also send it to itself; see Consensus.NewTerm. A node
//     without a vote never accepts it.
//   - It keeps the lease: when each confirmed AppendEntries was sent, and when this node
//     last confirmed one. After Bar(E), no AppendEntries or InstallSnapshot of a term
//     below E succeeds.
//   - A snapshot is received beside Raft's main loop; see reception. One that is older than
//     the committed log is not installed; see overtook.
//   - Entries that this node has deleted after a snapshot count as equal to the leader's; see
//     withoutCompacted.
//   - A request commits nothing behind its last entry; see withMatchedCommit.
//   - An answer about entries waits until this leader has stored them, too; see earlyLog.
//   - A long log is applied in steps; see replay.
//   - Votes depend on term and log only, and not on whether this node knows that the
//     candidate is a voter; see entitled.
//   - If two followers ask each other for a pre-vote at the same moment, one of them
//     yields; see campaigns.
//   - A replication that fails ends when the node answers again; see absences.
//   - Heartbeats and their answers carry how current a state machine is; see freshness.
//   - While the disk hangs, it sends no AppendEntries and asks for no votes, so that the
//     others elect another leader. Otherwise a leader with a hung disk would send
//     heartbeats forever.
type Transport struct {
	Inner
	*lease
	campaigns     campaigns
	candidacy     candidacy
	absences      absences
	fresh         *freshness
	applied       func() uint64 // of Options
	removed       func(protocol.NodeID) bool
	proven        atomic.Uint64 // the latest term in which this node has committed an entry of its own
	writeInFlight func() time.Time
	stallLimit    atomic.Int64 // ns
	writeTime     func() time.Duration
	election      atomic.Int64 // Raft's configured election timeout, ns; see patience

	// The calls of Raft that another node has not answered yet. Raft does not end before they do.
	replicating, sending atomic.Int64 // AppendEntries without those in pipelines; InstallSnapshot

	early     earlyLog          // its LogStore is set before serve
	replaced  replacedLog       // between early and the store
	log       raft.LogStore     // set before serve
	snapshots receivedSnapshots // set before serve
	preparer  restorePreparer   // set before serve; nil: Raft reads the snapshots
	receiving *reception        // the latest; only pump uses it
	received  chan *reception   // complete snapshots

	replay      replay        // only pump uses it
	postponed   []raft.RPC    // received while Raft was busy, in order; only pump uses it
	knownCommit func() uint64 // see Options.Committed

	apart     atomic.Bool        // this node takes no part in Raft; see Consensus.Start and Consensus.Leave
	holds     chan chan struct{} // stop pump until the received channel is closed; see hold
	committed atomic.Uint64      // index that was committed when Raft was last restarted
	consumer  chan raft.RPC
	done      chan struct{}
	once      sync.Once
	tasks     sync.WaitGroup // pump, crossing and receive
	err       error
}

// StallLimit returns how long a write may take before the disk counts as hung: four
// heartbeat timeouts, but at least MinStallLimit.
func StallLimit(heartbeatTimeout time.Duration) time.Duration {
	return max(4*heartbeatTimeout, MinStallLimit)
}

// MinStallLimit is longer than a sync takes on a busy disk.
const MinStallLimit = 500 * time.Millisecond

// Options configure a Transport.
type Options struct {
	Local protocol.NodeID
	Clock func() time.Duration // the guard's; nil: time since NewTransport
	Guard *fencing.Guard       // extended by every renewal; nil: none
	// Removed reports whether a node was removed from the cluster for good. Its messages are
	// rejected. nil: none was.
	Removed func(protocol.NodeID) bool

	// Applied returns the index of the last command in the state machine. nil: it is never
	// known how current that is.
	Applied func() uint64
	// Committed returns an index that is known to be committed. A shorter log neither gets nor asks
	// for votes. nil: none is known.
	Committed func() uint64

	// WriteInFlight returns when the write that is waiting for the disk began, zero if
	// there is none. nil: the disk never hangs.
	WriteInFlight func() time.Time
	// StallLimit is how long such a write may take. 0: MinStallLimit.
	StallLimit time.Duration
	// WriteTime returns how long a write takes at present, at worst. nil: no time worth mentioning.
	WriteTime func() time.Duration
}

var _ failover.Lease = (*Transport)(nil)

// NewTransport returns a Transport that uses inner and closes it. It accepts no messages
// before Raft runs.
func NewTransport(inner Inner, opts Options) *Transport {
	t := &Transport{Inner: inner, lease: newLease(opts), fresh: newFreshness(), applied: opts.Applied,
		removed: opts.Removed, early: earlyLog{stored: make(chan struct{})}, writeTime: opts.WriteTime,
		writeInFlight: opts.WriteInFlight, received: make(chan *reception), holds: make(chan chan struct{}),
		consumer: make(chan raft.RPC), done: make(chan struct{}), knownCommit: opts.Committed}
	t.stallLimit.Store(int64(cmp.Or(opts.StallLimit, MinStallLimit)))
	return t
}

// serve starts to pass incoming messages to r, which takes them from Consumer.
func (t *Transport) serve(r *raft.Raft) {
	t.raft.Store(r)
	close(t.running)
	t.tasks.Go(t.pump)
}

// lastContact returns when Raft last heard a leader. Raft may call the transport before serve.
func (t *Transport) lastContact() time.Time {
	<-t.running
	return t.current().LastContact()
}

// Stalled returns an error that wraps failover.ErrStalled while a write takes longer than
// the limit.
func (t *Transport) Stalled() error {
	if t.writeInFlight == nil {
		return nil
	}
	since := t.writeInFlight()
	if since.IsZero() || time.Since(since) <= time.Duration(t.stallLimit.Load()) {
		return nil
	}
	return fmt.Errorf("%w: a write has been under way for %v", failover.ErrStalled,
		time.Since(since).Round(time.Millisecond))
}

// maySend returns an error if this node must send nothing that another one could follow.
func (t *Transport) maySend() error {
	if t.apart.Load() {
		return errNotJoined
	}
	return cmp.Or(t.early.fails(), t.Stalled())
}

// mayAsk returns an error if this node must ask for no votes.
func (t *Transport) mayAsk() error {
	if t.replaced.gone() > 0 {
		return errReplaced
	}
	return t.maySend()
}

// maxPostponed bounds how many messages are received while Raft is busy. More wait in their
// connections.
const maxPostponed = 256

// always is a channel that is always ready.
var always = func() <-chan struct{} { c := make(chan struct{}); close(c); return c }()

// pump passes incoming messages to Raft.
func (t *Transport) pump() {
	for {
		incoming := t.Inner.Consumer()
		var overdue <-chan struct{}
		if len(t.postponed) > 0 {
			incoming, overdue = nil, always
		}
		select {
		case rpc := <-incoming:
			if !t.pass(rpc) {
				return
			}
		case <-overdue:
			rpc := t.postponed[0]
			t.postponed = t.postponed[1:]
			if !t.pass(rpc) {
				return
			}
		case r := <-t.received:
			if !t.install(r) {
				return
			}
		case held := <-t.holds:
			select {
			case <-held:
			case <-t.done:
				return
			}
		case <-t.done:
			return
		}
	}
}

// pass passes one message to Raft. For a message of a leader it waits for the answer, which
// Raft gives before it takes the next message. It returns false when the transport is
// closed.
func (t *Transport) pass(rpc raft.RPC) bool {
	if t.apart.Load() {
		return t.reply(rpc, raft.RPCResponse{Error: errNotJoined})
	}
	if from, is := rpc.Command.(raft.WithRPCHeader); is && t.removed != nil &&
		t.removed(ParseServerID(raft.ServerID(from.GetRPCHeader().ID))) {
		return t.reply(rpc, raft.RPCResponse{Error: errRemoved})
	}
	var epoch protocol.Epoch
	var refused error
	more := false
	switch command := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		epoch = protocol.Epoch(command.Term)
		refused = t.barredFor(epoch)
		if refused == nil && !isHeartbeat(command) {
			refused = t.early.settle(t.done)
		}
		t.hear(command)
		rpc.Command, more = t.replay.limit(t.withoutCompacted(withMatchedCommit(command)), t.current().AppliedIndex())
	case *raft.InstallSnapshotRequest:
		t.receive(rpc, command)
		return true
	case *raft.RequestVoteRequest:
		if err := t.checkLog(command.LastLogIndex); err != nil {
			return t.reply(rpc, raft.RPCResponse{Error: err})
		}
		vote := *command
		vote.ID = t.entitled(command.ID)
		rpc.Command = &vote
		return t.hand(rpc)
	case *raft.RequestPreVoteRequest:
		if err := t.checkLog(command.LastLogIndex); err != nil {
			return t.reply(rpc, raft.RPCResponse{Error: err})
		}
		question := *command
		question.ID = t.entitled(command.ID)
		rpc.Command = &question
		if t.campaigns.favorsOther(ParseServerID(raft.ServerID(command.ID)), t.exclusive()) {
			return t.reply(rpc, refusedPreVote(command))
		}
		crossing := t.campaigns.goesFirst(t.local, command)
		t.tasks.Go(func() { t.preVote(rpc, command, crossing) })
		return true
	case *raft.TimeoutNowRequest:
		if refused = errors.Join(t.fromLeader(command), t.mayStand()); refused == nil {
			return t.hand(rpc)
		}
	default:
		return t.hand(rpc)
	}
	if refused != nil {
		return t.reply(rpc, raft.RPCResponse{Error: refused})
	}
	began := time.Now()
	open := t.handAndWait(rpc, rpc, epoch)
	if more {
		t.replay.took(time.Since(began))
	}
	return open
}

// handAndWait passes a message of a leader of epoch to Raft, and Raft's answer to the
// sender of origin. Meanwhile it answers heartbeats of that leader; see steady. It returns false
// when the transport is closed.
func (t *Transport) handAndWait(message, origin raft.RPC, epoch protocol.Epoch) bool {
	answer := make(chan raft.RPCResponse, 1)
	message.RespChan = answer
	if !t.hand(message) {
		return false
	}
	for {
		incoming := t.Inner.Consumer()
		if len(t.postponed) >= maxPostponed {
			incoming = nil
		}
		select {
		case reply := <-answer:
			return t.reply(origin, t.release(epoch, t.stamped(reply)))
		case rpc := <-incoming:
			heartbeat, is := rpc.Command.(*raft.AppendEntriesRequest)
			if !is || !t.steady(heartbeat, epoch) {
				t.postponed = append(t.postponed, rpc)
				continue
			}
			t.hear(heartbeat)
			if !t.reply(rpc, t.release(epoch, t.stamped(raft.RPCResponse{Response: &raft.AppendEntriesResponse{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: heartbeat.Term, Success: true}}))) {
				return false
			}
		case <-t.done:
			return false
		}
	}
}

// steady reports whether this node may confirm a heartbeat while Raft's main loop stores entries
// of the leader of epoch. Otherwise a slow disk would silence a node that follows its leader.
//
// Raft's own fast path for heartbeats can confirm a term after a vote for the next one. Here Raft
// is in the term of the heartbeat after that was received, so nobody was elected in a later one
// when it was sent. That is all that leases and reads conclude from an answer.
func (t *Transport) steady(heartbeat *raft.AppendEntriesRequest, epoch protocol.Epoch) bool {
	r := t.current()
	return isHeartbeat(heartbeat) && protocol.Epoch(heartbeat.Term) == epoch && t.Stalled() == nil &&
		r.State() == raft.Follower && r.CurrentTerm() == heartbeat.Term
}

// hear records that the leader has sent a message.
func (t *Transport) hear(command *raft.AppendEntriesRequest) {
	if t.applied != nil {
		t.fresh.hear(command.Leader, t.applied())
	}
}

// stamped adds the time to an answer to AppendEntries; see freshness.
func (t *Transport) stamped(reply raft.RPCResponse) raft.RPCResponse {
	if a, is := reply.Response.(*raft.AppendEntriesResponse); is {
		a.Addr = t.fresh.stamp(t.clock()) // Raft does not use this field of an answer
	}
	return reply
}

// errNotJoined is the answer of a node without state, or that was removed. It has no votes to give,
// because it may have lost the promises and the log of a voter.
var errNotJoined = errors.New("this node does not take part in the cluster")

// errRemoved is the answer to a node that was removed. It may have been given up with a majority of
// the old cluster, and so have a later term.
var errRemoved = errors.New("the sender was removed from the cluster")

// preVote answers a pre-vote request. If it crosses one of this node, it first waits until that one
// is answered, up to a limit.
func (t *Transport) preVote(rpc raft.RPC, command *raft.RequestPreVoteRequest, crossing bool) {
	if crossing {
		limit := time.NewTimer(questionHolds)
		defer limit.Stop()
		select {
		case <-t.campaigns.settled(command):
			if t.campaigns.goesFirst(t.local, command) {
				t.reply(rpc, refusedPreVote(command))
				return
			}
		case <-limit.C:
		case <-t.done:
			return
		}
	}
	answer := make(chan raft.RPCResponse, 1)
	question := rpc
	question.RespChan = answer
	if !t.hand(question) {
		return
	}
	select {
	case reply := <-answer:
		if a, is := reply.Response.(*raft.RequestPreVoteResponse); is && a.Granted {
			t.campaigns.favor(ParseServerID(raft.ServerID(command.ID)))
		}
		t.reply(rpc, reply)
	case <-t.done:
	}
}

func refusedPreVote(command *raft.RequestPreVoteRequest) raft.RPCResponse {
	return raft.RPCResponse{Response: &raft.RequestPreVoteResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: command.Term - 1}}
}

func (t *Transport) hand(rpc raft.RPC) bool {
	select {
	case t.consumer <- rpc:
		return true
	case <-t.done:
		return false
	}
}

func (t *Transport) reply(rpc raft.RPC, answer raft.RPCResponse) bool {
	select {
	case rpc.RespChan <- answer:
		return true
	case <-t.done:
		return false
	}
}

// entitled returns the ID under which to ask Raft for a vote: the candidate's, if this
// node's configuration lists it as a voter, and otherwise that of another voter.
//
// hashicorp/raft votes only for candidates that it knows as voters. That can leave the
// cluster without a leader forever: a node that was away while another one became a voter
// refuses the only candidate with a complete log. Raft needs only the candidate's term
// and log (Ongaro, Consensus: Bridging Theory and Practice, section 4.1). A removed node
// cannot win that way, because a quorum has a longer log. It cannot disturb either,
// because a node that hears a leader grants no pre-votes.
//
// Raft uses the ID for nothing else; it records the vote under the candidate's address.
func (t *Transport) entitled(candidate []byte) []byte {
	if len(candidate) == 0 {
		return candidate
	}
	voters := votersOf(t.current())
	if len(voters) == 0 || slices.Contains(voters, ParseServerID(raft.ServerID(candidate))) {
		return candidate
	}
	return []byte(ServerID(voters[0]))
}

// overtook reports whether this node already has everything in a snapshot: it has committed that, or
// its log continues the snapshot. Such a snapshot was delayed or repeated, or the node has not heard yet
// that its entries are committed. hashicorp/raft would return to the state of the snapshot and delete
// later entries that it has confirmed. It would then claim to have entries that it lacks,
// and panic when it has to apply them.
func (t *Transport) overtook(command *raft.InstallSnapshotRequest) bool {
	r := t.current()
	if command.Term < r.CurrentTerm() {
		return false
	}
	if command.LastLogIndex <= max(r.CommitIndex(), r.AppliedIndex(), t.committed.Load()) {
		return true
	}
	var last raft.Log
	return t.log.GetLog(command.LastLogIndex, &last) == nil && last.Term == command.LastLogTerm
}

// fromLeader returns nil if a TimeoutNow comes from the leader that this node's Raft knows.
func (t *Transport) fromLeader(command *raft.TimeoutNowRequest) error {
	if _, leader := t.current().LeaderWithID(); leader == "" || string(leader) != string(command.ID) {
		return fmt.Errorf("node %q asks for a new election, and the leader is %q", command.ID, leader)
	}
	return nil
}

// mayStand returns an error if this node has no vote. Raft would stand for election anyway
// when it gets a TimeoutNow, and the others would vote for it; see entitled.
func (t *Transport) mayStand() error {
	if voters := votersOf(t.current()); !slices.Contains(voters, t.local) {
		return fmt.Errorf("node %d has no vote, so it cannot stand for election; the voters are %v", t.local, voters)
	}
	return nil
}

// Consumer returns the incoming messages.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consumer }

// SetHeartbeatHandler does nothing; see Transport.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// EncodePeer returns "ID@address".
func (t *Transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	return []byte(string(id) + "@" + string(addr))
}

// DecodePeer returns the address in the result of EncodePeer. Without an ID in front, peer
// is an address.
func (t *Transport) DecodePeer(peer []byte) raft.ServerAddress {
	if id, addr, found := strings.Cut(string(peer), "@"); found {
		if _, err := protocol.ParseNodeID(id); err == nil {
			return raft.ServerAddress(addr)
		}
	}
	return raft.ServerAddress(peer)
}

// Close closes the transport and the one inside. It may be called again.
func (t *Transport) Close() error {
	t.once.Do(func() {
		close(t.done)
		t.err = t.Inner.Close()
		t.tasks.Wait()
	})
	return t.err
}

// hearOfTerm raises the term of the running Raft, as raiseTerm does before it runs. Raft raises
// its term when it is asked for a vote in a later one. It refuses this vote, because the log of
// the candidate is empty.
func (t *Transport) hearOfTerm(term uint64) {
	own := []byte(ServerID(t.local))
	answer := make(chan raft.RPCResponse, 1)
	t.hand(raft.RPC{RespChan: answer, Command: &raft.RequestVoteRequest{Term: term,
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: own, Addr: own}}})
	select {
	case <-answer:
	case <-t.done:
	}
}

// standNow makes Raft on this node a candidate for the next term.
func (t *Transport) standNow(ctx context.Context) error {
	if err := t.mayStand(); err != nil {
		return err
	}
	answer := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}},
		RespChan: answer}
	select {
	case t.consumer <- rpc:
	case <-t.done:
		return failover.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("Raft takes no messages: %w", context.Cause(ctx))
	}
	select {
	case reply := <-answer:
		return reply.Error
	case <-t.done:
		return failover.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("%w: Raft does not answer: %w", failover.ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// ParseServerID returns the node of a Raft server ID, NoNode if it is not one of ours.
func ParseServerID(id raft.ServerID) protocol.NodeID {
	node, err := protocol.ParseNodeID(string(id))
	if err != nil {
		return protocol.NoNode
	}
	return node
}

// ServerID returns the Raft server ID of a node.
func ServerID(id protocol.NodeID) raft.ServerID { return raft.ServerID(id.String()) }
