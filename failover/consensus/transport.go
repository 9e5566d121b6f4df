package consensus

import (
	"io"
	"strings"
	"sync"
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

// Transport is the raft.Transport of a node. All Raft messages pass through it. Each decision about them belongs
// to one of four parts:
//
//   - lease: the support that this node gives and receives. After Bar(E), no AppendEntries or
//     InstallSnapshot of a term below E succeeds.
//   - elections: who asks for votes, who gets them, and who may order a node to stand.
//   - replication: what a request carries and commits, and when its answer counts.
//   - snapshots: how a snapshot arrives, and whether it is installed.
//
// docs/design/raft.md lists what these parts assume of hashicorp/raft.
type Transport struct {
	Inner
	*lease
	elections   *elections
	replication *replication
	snapshots   *snapshots
	inbox       *inbox

	once sync.Once
	err  error // of Close
}

// Options configure a Transport.
type Options struct {
	Local protocol.NodeID
	Clock func() time.Duration // the guard's; nil: Guard.Now, or without a Guard the time since NewTransport
	Guard *fencing.Guard       // extended by every renewal; nil: none
	// Removed reports whether a node was removed from the cluster for good. Its messages are
	// rejected. nil: none was.
	Removed func(protocol.NodeID) bool
	// Suspect reports whether a candidate of a term gets no vote at present. nil: Raft's rules alone decide.
	Suspect func(candidate protocol.NodeID, term uint64) bool
	// Silent reports whether this node must neither ask for votes nor send entries at present. nil: it always may.
	Silent func() bool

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
	// RoundTrip returns the recent round trip to a node, and for NoNode the longest. nil: all nodes are near.
	RoundTrip func(protocol.NodeID) time.Duration
	// Prospect returns whether this node may become primary, and the position of its database. They decide between
	// candidates with equal logs, so that the winner need not hand the leadership on. nil: only the ID decides.
	Prospect func() (eligible bool, at protocol.Position)

	// Failed is called once if the stores fail so that Raft cannot go on. Raft and the transport end after it has
	// returned. It must not wait for Raft. nil: only Consensus.Err reports the failure.
	Failed func(error)
}

var _ failover.Lease = (*Transport)(nil)

// NewTransport returns a Transport that uses inner and closes it. It accepts no messages
// before Raft runs.
func NewTransport(inner Inner, opts Options) *Transport {
	t := &Transport{Inner: inner}
	h := newHost(&t.Inner, opts)
	t.lease = &lease{host: h, guard: opts.Guard, renewals: fencing.Renewals{Local: h.local},
		support: fencing.NewSupport(h.clock()), moved: make(chan struct{})}
	if opts.WriteTime == nil {
		opts.WriteTime = func() time.Duration { return 0 }
	}
	t.elections = &elections{host: h, knownCommit: opts.Committed, writeTime: opts.WriteTime, prospect: opts.Prospect}
	t.replication = &replication{host: h, lease: t.lease, fresh: newFreshness(), applied: opts.Applied,
		absences: absences{nodes: map[raft.ServerID]contact{}}, retries: retries{nodes: map[raft.ServerID]failures{}}}
	t.snapshots = &snapshots{host: h, lease: t.lease, received: make(chan *reception)}
	t.inbox = &inbox{host: h, lease: t.lease, elections: t.elections, replication: t.replication,
		snapshots: t.snapshots, removed: opts.Removed, suspect: opts.Suspect, holds: make(chan chan struct{}),
		own: make(chan raft.RPC)}
	return t
}

// serve starts to pass incoming messages to r, which takes them from Consumer.
func (t *Transport) serve(r *raft.Raft) {
	t.raft.Store(r)
	close(t.running)
	t.tasks.Go(t.inbox.pump)
}

// AppendEntries sends one request, which may be a heartbeat, and records the time. If a
// replication fails, it returns when the node answers again; see absences and retries.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if isHeartbeat(args) {
		return t.replication.sendHeartbeat(id, target, args, resp)
	}
	return t.replication.replicate(id, target, args, resp)
}

// AppendEntriesPipeline opens a pipeline that records its successes as AppendEntries does.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.replication.openPipeline(id, target)
}

// InstallSnapshot sends a snapshot. If that fails, it returns when the node answers again.
func (t *Transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.mayLead(args.Term); err != nil {
		return err
	}
	return t.replication.replicateSnapshot(id, target, *args, resp, data, t.snapshots.SnapshotStore)
}

// RequestVote asks for a vote, unless this node is unfit to lead.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.elections.requestVote(id, target, args, resp)
}

// RequestPreVote asks whether a vote would be granted, unless this node is unfit to lead.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.elections.requestPreVote(id, target, args, resp)
}

// Consumer returns the incoming messages.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consumer }

// SetHeartbeatHandler does nothing, so heartbeats go through Raft's main loop. Raft's fast path for them can
// confirm a term after a vote for the next one.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// peerNames is the transport for snapshot stores, which call only EncodePeer.
var peerNames = new(Transport)

// EncodePeer returns "ID@address". So a vote on disk names its candidate, even if the address changes.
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
