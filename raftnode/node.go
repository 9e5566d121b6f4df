// Package raftnode is a Raft node for cluster metadata that does no network I/O. It is
// the Go form of AionDB's RaftNode, on hashicorp/raft and [jsonlstore].
//
// The caller takes each [Message] from [Node.Messages] and gives it to [Node.Deliver] of
// the node that it names. Messages may be lost, delayed, repeated and reordered. The node
// trusts their content, so the caller must authenticate what crosses a network.
//
// The node runs its own timers and elections. Its voters are fixed, and it never compacts
// its log. Package ha has a complete node with network, snapshots, changes of members and
// the failover of a database.
package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits and defaults of a node.
const (
	MaxClusterSize         = 64
	MinElectionTimeout     = 10 * time.Millisecond
	DefaultElectionTimeout = time.Second
)

var (
	// ErrNotLeader means that the command was not appended. Propose it on [Node.Leader].
	ErrNotLeader = errors.New("this node is not the leader")
	// ErrOutcomeUnknown means that the command may be committed, now or later.
	ErrOutcomeUnknown = errors.New("the outcome of the proposal is unknown")
	// ErrClosed means that the node is closed.
	ErrClosed = errors.New("the node is closed")
	// ErrFailed is wrapped by the error of a node that has failed; see [Node.Err].
	ErrFailed = failstop.ErrFailed
)

// Role is the role of a node in Raft.
type Role string

// The roles.
const (
	Follower  Role = "Follower"
	Candidate Role = "Candidate"
	Leader    Role = "Leader"
)

// Entry is an entry of the log. Each leader begins its term with a [command.Noop].
type Entry struct {
	Index, Term uint64
	Command     command.Command
}

// Option changes a default of [Open].
type Option func(*options)

type options struct {
	timeout time.Duration
	logger  hclog.Logger
}

// WithElectionTimeout sets how long a leader may be silent. It should be at least five
// times as long as the round trip of a message. Zero means [DefaultElectionTimeout].
func WithElectionTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// WithLogger sets the logger. By default nothing is logged.
func WithLogger(l hclog.Logger) Option { return func(o *options) { o.logger = l } }

// Node is one voter. It is safe for concurrent use.
type Node struct {
	raft      *failstop.Raft
	store     *jsonlstore.Store
	transport *transport
	restored  uint64 // the commit index at Open
	close     func() error
}

// Open restores or creates raft_state.json and raft_log.jsonl in dir, and starts the node
// as a follower. The voters are the nodes 1 to clusterSize. A directory keeps the ID and
// the size of its first Open. Directories that AionDB's RaftNode wrote can be opened too.
func Open(id protocol.NodeID, clusterSize int, dir string, opts ...Option) (*Node, error) {
	var o options
	for _, set := range opts {
		set(&o)
	}
	o.timeout = cmp.Or(o.timeout, DefaultElectionTimeout)
	if o.logger == nil {
		o.logger = hclog.NewNullLogger()
	}
	if clusterSize < 1 || clusterSize > MaxClusterSize {
		return nil, fmt.Errorf("cluster size %d: want 1 to %d", clusterSize, MaxClusterSize)
	}
	last := protocol.NodeID(clusterSize)
	if id < 1 || id > last {
		return nil, fmt.Errorf("node ID %d: want 1 to the cluster size, %d", id, clusterSize)
	}
	if o.timeout < MinElectionTimeout {
		return nil, fmt.Errorf("election timeout %s: want at least %s", o.timeout, MinElectionTimeout)
	}
	store, err := openStore(dir, id, last, o.logger)
	if err != nil {
		return nil, err
	}
	n := &Node{store: store, transport: newTransport(id, last, o.timeout)}
	if err := n.start(o); err != nil {
		return nil, errors.Join(fmt.Errorf("start Raft in %s: %w", dir, err), store.Close())
	}
	n.close = sync.OnceValue(n.stop)
	go func() {
		if <-n.Done(); n.transport.failure.Err() != nil {
			_ = n.Close() // the caller gets the error from its own call
		}
	}()
	return n, nil
}

func (n *Node) start(o options) error {
	first, err := n.store.FirstIndex()
	if err != nil {
		return err
	}
	if n.restored, err = storedCommitIndex(n.store); err != nil {
		return err
	}
	c := raft.DefaultConfig()
	c.LocalID, c.Logger = raft.ServerID(n.ID().String()), o.logger
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = o.timeout, o.timeout, o.timeout
	c.NoSnapshotRestoreOnStart, c.SnapshotThreshold = true, 1<<64-1
	base := fixedVoters{last: n.transport.last, before: max(first, 1) - 1}
	n.raft, err = failstop.NewRaft(n.transport.failure, c, noMachine{}, n.store, n.store, base, n.transport)
	if err != nil {
		return err
	}
	n.transport.raft.Store(n.raft.Raft)
	return nil
}

// Close stops the node, closes the channel of Messages and releases the directory. After a failure its error
// includes the cause.
func (n *Node) Close() error { return n.close() }

// Done returns a channel that is closed when the node has failed, or when Close begins.
func (n *Node) Done() <-chan struct{} { return n.transport.stopped }

// Err returns nil while the node runs, and [ErrClosed] after Close. A node that cannot keep its state, for example on
// a read-only file system, fails and closes itself. The error then also wraps [ErrFailed] and the cause.
func (n *Node) Err() error { return n.transport.err() }

func (n *Node) stop() error {
	n.transport.stop()
	err := n.raft.Shutdown().Error()
	if failure := n.transport.failure.Err(); failure != nil {
		return errors.Join(failure, err, n.store.Close())
	}
	return errors.Join(err, n.store.SetUint64([]byte(commitKey), n.CommitIndex()), n.store.Close())
}

// ID returns the ID of this node.
func (n *Node) ID() protocol.NodeID { return n.transport.id }

// Role returns the current role. A closed node is a follower.
func (n *Node) Role() Role {
	switch n.raft.State() {
	case raft.Leader:
		return Leader
	case raft.Candidate:
		return Candidate
	default:
		return Follower
	}
}

// Leader returns the leader as far as this node knows, or protocol.NoNode.
func (n *Node) Leader() protocol.NodeID {
	_, name := n.raft.LeaderWithID()
	id, err := protocol.ParseNodeID(string(name))
	if err != nil {
		return protocol.NoNode
	}
	return id
}

// Term returns the current term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// LastIndex returns the index of the last entry, committed or not.
func (n *Node) LastIndex() uint64 { return n.raft.LastIndex() }

// CommitIndex returns the last index that this node knows to be committed. Close stores it.
// After a crash it is lower until the node hears from a leader.
func (n *Node) CommitIndex() uint64 { return max(n.restored, n.raft.CommitIndex()) }

// Propose appends a command on the leader and returns its index once it is committed.
// Another goroutine must deliver messages meanwhile. After any error other than
// [ErrOutcomeUnknown], the command is not in the log.
func (n *Node) Propose(ctx context.Context, c command.Command) (uint64, error) {
	data, err := command.Encode(c)
	if err := cmp.Or(err, ctx.Err(), n.transport.err()); err != nil {
		return 0, err
	}
	done := make(chan raft.ApplyFuture, 1)
	go func() { // Raft's futures cannot be canceled
		future := n.raft.Apply(data, 0)
		_ = future.Error() // waits; the future keeps its error
		done <- future
	}()
	select {
	case future := <-done:
		if err = future.Error(); err == nil {
			return future.Index(), nil
		} else if errors.Is(err, raft.ErrNotLeader) {
			return 0, ErrNotLeader
		}
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.transport.stopped:
		err = n.Err()
	}
	return 0, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// Committed returns the committed entries after an index, in order. Pass the last index
// that was applied, or 0 for all that the log has. An error ends the sequence.
func (n *Node) Committed(after uint64) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		first, err := n.store.FirstIndex()
		if err := cmp.Or(n.transport.err(), err); err != nil {
			yield(Entry{}, err)
			return
		}
		for at, end := cmp.Or(after, max(first, 1)-1), n.CommitIndex(); at < end; at++ {
			if entry, err := n.entry(at + 1); !yield(entry, err) || err != nil {
				return
			}
		}
	}
}

func (n *Node) entry(index uint64) (Entry, error) {
	var l raft.Log
	if err := n.store.GetLog(index, &l); err != nil {
		return Entry{}, fmt.Errorf("read entry %d: %w", index, err)
	}
	return decode(&l)
}

func decode(l *raft.Log) (entry Entry, err error) {
	entry = Entry{Index: l.Index, Term: l.Term, Command: command.Noop{}}
	if l.Type == raft.LogCommand {
		entry.Command, err = command.Decode(l.Data)
	} else if l.Type != raft.LogNoop {
		err = fmt.Errorf("%s is not a command", l.Type)
	}
	if err != nil {
		return Entry{}, fmt.Errorf("entry %d: %w", l.Index, err)
	}
	return entry, nil
}
