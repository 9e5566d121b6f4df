// Package role has what the cluster has told this node to be: the replica of a target, or primary. The rooms above it
// share that State, and its lock for the server.
package role

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// State is the standing of a node, and the right to change its server. It is safe for concurrent use.
type State struct {
	Shared[Standing]
	Life context.Context // ends with Close
	Wake Bell            // tells the follower that something has changed

	end context.CancelFunc
	op  chan struct{}
}

// New returns the state of a replica without a primary.
func New(q protocol.WriteQuorum) *State {
	s := &State{Wake: NewBell(), op: make(chan struct{}, 1)}
	s.Life, s.end = context.WithCancel(context.Background())
	s.Set(Standing{Quorum: q, Target: Target{}.Replace(s.Life, failover.Demotion{})})
	return s
}

// Lock waits for the right to start, stop or change the server. Demote and Fence stop a primary without it.
func (s *State) Lock(ctx context.Context) error {
	select {
	case s.op <- struct{}{}:
		return nil
	case <-s.Life.Done():
		return errors.New("the database is closed")
	case <-ctx.Done():
		return fmt.Errorf("the PostgreSQL server is being started or stopped: %w", context.Cause(ctx))
	}
}

func (s *State) Unlock() { <-s.op }

// Close ends Life, and takes the lock for good: nobody starts the server again.
func (s *State) Close() {
	s.end()
	s.op <- struct{}{}
}

// Standing is what the cluster has told this node, and what has come of it.
type Standing struct {
	Fence    protocol.Epoch
	Target   Target               // the last one that Demote named
	Quorum   protocol.WriteQuorum // by which the server will count after its next start
	Outdated time.Time            // when quorum changed

	KeptFor     func() map[protocol.NodeID]protocol.LSN // see Kept
	Operations  func() ops.Running                      // see Running
	ForcedAfter func() protocol.Epoch                   // the epoch after which an operator accepts a loss; may be nil

	Primacy *Primacy       // nil: this node is a replica
	Phase   Phase          // of primacy
	Planned Planned        // for the next StopWrites
	Led     protocol.Epoch // the epoch of the last primacy, until a successor is known

	Cutting protocol.Epoch // not 0: data is being changed to follow the primary of that epoch
	Cuts    int            // how often that has begun
	Recopy  protocol.Epoch // an operator has ordered a copy from the primary of that epoch
	Crash   error          // why the server last ended by itself, until it has recovered
	Foreign string         // why following target would destroy data that the cluster has not written
	Trouble error          // of the follower's last step

	// Upgrading means that this primary has rehearsed an upgrade, after which nobody can get the rest of its WAL.
	Upgrading bool
	// Sealed is where an upgrade has stopped this primary, or zero. Nobody starts the server meanwhile.
	Sealed protocol.Position
}

// QuorumPatience is how long this node keeps its data for the next election, although it has to
// replace it to follow the primary. Afterwards there is probably no quorum without this node.
// It is a floor for decide.Flow. Tests change it.
var QuorumPatience = 3 * time.Second

// Target is the primary that a replica follows.
type Target struct {
	failover.Demotion
	Since time.Time // when Demote named it
	// Current ends when Demote names another primary, or when Fence excludes this one.
	Current context.Context
	End     context.CancelFunc
}

func (t Target) Peer() stream.Peer { return stream.Peer{Node: t.Primary, Address: t.Address} }

// Epoch returns the epoch of the primary.
func (t Target) Epoch() protocol.Epoch { return t.Lineage[len(t.Lineage)-1].Epoch }

// Named reports whether there is a primary that this node can follow.
func (t Target) Named() bool {
	return t.Primary != protocol.NoNode && t.Address != "" && len(t.Lineage) > 0 && t.Current.Err() == nil
}

// MayReplace reports whether this node need no longer keep its data, whose last timeline is had, for the next
// election. A node that has missed a whole timeline does not wait: that timeline's primary has gone too, so this
// one is likely to need the node for its quorum. d is the distance of the replicas that could form one
// without this node.
func (t Target) MayReplace(had protocol.Epoch, d pace.Distance) bool {
	missed := func(s protocol.Segment) bool { return had < s.Epoch && s.Epoch < t.Epoch() }
	return t.Established || time.Since(t.Since) > decide.Flow(QuorumPatience, d) ||
		slices.ContainsFunc(t.Lineage, missed)
}

// Replace returns the target for d, and ends t unless that is the same.
func (t Target) Replace(life context.Context, d failover.Demotion) Target {
	if t.End != nil {
		if t.Primary == d.Primary && t.Address == d.Address && slices.Equal(t.Lineage, d.Lineage) && t.Current.Err() == nil {
			t.Established = t.Established || d.Established
			return t
		}
		t.End()
	}
	t = Target{Demotion: d, Since: time.Now()}
	t.Current, t.End = context.WithCancel(life)
	return t
}

// Kept returns the other members without a vote, each with the WAL that it has; see failover.LogKeeper.
func (now Standing) Kept() map[protocol.NodeID]protocol.LSN {
	if now.KeptFor == nil {
		return nil
	}
	return now.KeptFor()
}

// Running returns the operations of the cluster. An engine without a node knows of none.
func (now Standing) Running() ops.Running {
	if now.Operations == nil {
		return nil
	}
	return now.Operations()
}

// DataNodes counts the nodes with data that the node local knows of, with or without a vote. Each needs a WAL sender.
func (now Standing) DataNodes(local protocol.NodeID) int {
	all := slices.AppendSeq(append(slices.Clone(now.Quorum.Nodes), local), maps.Keys(now.Kept()))
	slices.Sort(all)
	return len(slices.Compact(all))
}

// LeaseIsOver reports whether the server runs as the primary of an epoch that will never have a lease again. That lasts
// only while failover is paused.
func (now Standing) LeaseIsOver() bool {
	p := now.Primacy
	return p != nil && now.Phase == Serving && p.Guard != nil && errors.Is(p.Guard.Check(p.Epoch), failover.ErrNotPrimary)
}

// Primacy is the time from a call of Promote until the server has been stopped.
type Primacy struct {
	failover.Promotion
	Fork    protocol.Position // where the cluster has its timeline start
	Current context.Context
	End     context.CancelFunc
}

// Fail tells the node that this primary cannot go on.
func (p *Primacy) Fail(err error) {
	if p.Failed != nil {
		p.Failed(err)
	}
}

// Phase is how far a primacy has got.
type Phase int

const (
	Promoting Phase = iota
	Serving
	HandingOver // the server shuts down, or has shut down, for a switchover
)

// Planned is what the earlier steps of a handover have told StopWrites.
type Planned struct {
	To        protocol.NodeID // the next primary, if it is known
	Stays     bool            // no other node takes over
	DrainEnds time.Time
}

// Shared is a value that several goroutines use.
type Shared[T any] struct {
	mu    sync.Mutex
	value T
}

// Update runs change under the lock of the value.
func (s *Shared[T]) Update(change func(*T)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.value)
}

func (s *Shared[T]) Set(value T) { s.Update(func(old *T) { *old = value }) }

func (s *Shared[T]) Look() T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

// Bell ends the pause of one goroutine early.
type Bell chan struct{}

func NewBell() Bell { return make(Bell, 1) }

func (b Bell) Ring() {
	select {
	case b <- struct{}{}:
	default: // it will look anyway
	}
}

// Wait returns after d, when the bell has rung, or with an error when ctx has ended.
func (b Bell) Wait(ctx context.Context, d time.Duration) error {
	select {
	case <-b:
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Sleep is Wait without a bell.
func Sleep(ctx context.Context, d time.Duration) error { return Bell(nil).Wait(ctx, d) }
