package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// host is what the parts of a Transport share: the running Raft, its log, and whether this node may take part.
type host struct {
	local   protocol.NodeID
	clock   func() time.Duration
	trips   pace.Trips
	inner   *Inner                        // Transport.Inner, which callers may replace before Raft runs
	raft    atomic.Pointer[raft.Raft]     // set before running is closed; Restart replaces it
	run     atomic.Pointer[failstop.Raft] // the same, for its end
	failure *failstop.Latch
	outbox  atomic.Pointer[outbox] // of that Raft
	tuning  sync.Mutex             // see retune
	running chan struct{}          // closed by Transport.serve
	apart   atomic.Bool            // this node takes no part in Raft; see Consensus.Start and Consensus.Leave
	silent  func() bool            // see Options.Silent

	log           earlyLog    // what Raft uses; its LogStore is set before running is closed
	replaced      replacedLog // between log and the store
	writeInFlight func() time.Time
	stallLimit    atomic.Int64  // ns
	heartbeat     atomic.Int64  // the configured heartbeat timeout, in ns; see beat
	shortest      atomic.Int64  // that of the followers; see BeatFor
	hurried       chan struct{} // see hurry

	consumer chan raft.RPC // Raft takes its messages from here
	done     chan struct{}
	tasks    sync.WaitGroup
}

func newHost(inner *Inner, o Options) *host {
	h := &host{local: o.Local, clock: o.Clock, trips: o.RoundTrip, inner: inner, running: make(chan struct{}),
		log: earlyLog{stored: make(chan struct{})}, writeInFlight: o.WriteInFlight, silent: o.Silent,
		consumer: make(chan raft.RPC), done: make(chan struct{}), hurried: make(chan struct{}, 1)}
	h.failure = failstop.NewLatch(o.Failed)
	if h.clock == nil && o.Guard != nil { // deadlines on another clock would mean nothing to the guard
		h.clock = o.Guard.Now
	} else if h.clock == nil {
		began := time.Now()
		h.clock = func() time.Duration { return time.Since(began) }
	}
	h.outbox.Store(newOutbox(context.Background(), inner))
	h.stallLimit.Store(int64(cmp.Or(o.StallLimit, MinStallLimit)))
	return h
}

func (h *host) wire() Inner { return *h.inner }

// distance returns that of a node.
func (h *host) distance(id raft.ServerID) pace.Distance { return h.trips.To(ParseServerID(id)) }

// current returns the Raft that runs now, or the last one during a restart.
func (h *host) current() *raft.Raft { return h.raft.Load() }

// StallLimit returns how long a write may take before the disk counts as hung: four
// heartbeat timeouts, but at least MinStallLimit.
func StallLimit(heartbeatTimeout time.Duration) time.Duration {
	return max(4*heartbeatTimeout, MinStallLimit)
}

// MinStallLimit is longer than a sync takes on a busy disk.
const MinStallLimit = pace.PatienceBrief

// Stalled returns an error that wraps failover.ErrStalled while a write takes longer than
// the limit, or while Raft waits for room on the disk.
func (h *host) Stalled() error {
	if r := h.run.Load(); r != nil {
		if err := r.Waiting(); err != nil {
			return fmt.Errorf("%w: %w", failover.ErrStalled, err)
		}
	}
	if h.writeInFlight == nil {
		return nil
	}
	since := h.writeInFlight()
	if since.IsZero() || time.Since(since) <= time.Duration(h.stallLimit.Load()) {
		return nil
	}
	return fmt.Errorf("%w: a write has been under way for %v", failover.ErrStalled,
		time.Since(since).Round(time.Millisecond))
}

// errNotJoined is the answer of a node without state, or that was removed. It has no votes to give,
// because it may have lost the promises and the log of a voter.
var errNotJoined = errors.New("this node does not take part in the cluster")

// maySend returns an error if this node must send nothing that another one could follow. A leader with a
// hung disk would otherwise send heartbeats forever, and the others would elect nobody.
func (h *host) maySend() error {
	if h.apart.Load() || h.silent != nil && h.silent() {
		return errNotJoined
	}
	return cmp.Or(h.log.fails(), h.Stalled())
}

// mayLead returns an error if this node has stopped leading in term. Raft sends heartbeats to a node until the last
// replication to it has returned, and that node refuses the pre-votes of all others meanwhile.
func (h *host) mayLead(term uint64) error {
	if r := h.current(); r != nil && (r.State() != raft.Leader || r.CurrentTerm() != term) {
		return raft.ErrNotLeader
	}
	return nil
}

func (h *host) hand(rpc raft.RPC) bool {
	select {
	case h.consumer <- rpc:
		return true
	case <-h.done:
		return false
	}
}

func (h *host) reply(rpc raft.RPC, answer raft.RPCResponse) bool {
	if _, is := rpc.Command.(*raft.AppendEntriesRequest); is && answer.Response == nil {
		answer.Response = new(raft.AppendEntriesResponse) // the pipeline of raft.InmemTransport panics without one
	}
	select {
	case rpc.RespChan <- answer:
		return true
	case <-h.done:
		return false
	}
}

// refuse answers a message with an error. Like hand and reply, it returns false when the transport is closed.
func (h *host) refuse(rpc raft.RPC, why error) bool {
	return h.reply(rpc, raft.RPCResponse{Error: why})
}

// header is the header of the messages that this package makes up.
var header = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
