package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// errWithheld is returned for an AppendEntries whose success is withheld. For Raft the
// message was lost.
var errWithheld = errors.New("this node is promised to a later epoch")

// lease records the support that this node receives as a leader and gives as a follower.
//
// One lock covers both the successes that leave this node and the promise that ends them. A
// success for an epoch below E either gets the lock before Bar(E), and then Age(E), which
// is read later, includes it; or it gets the lock after Bar(E) and is withheld. So no
// answer to a ballot for E hides support for an older epoch (I5). That holds even if Raft
// was processing the message during the promise: storing the entries does no harm, only
// confirming them would.
type lease struct {
	*host
	guard *fencing.Guard // nil: none

	mu       sync.Mutex
	renewals fencing.Renewals
	held     grant // of this node as primary
	reach    reach
	support  *fencing.Support
	silences silences
	barred   protocol.Epoch // no AppendEntries of a lower epoch succeeds here
	known    []configuration
	moved    chan struct{} // closed and replaced by every renewal
}

// grant is the right of a primary to hold leases of a certain length.
type grant struct {
	epoch  protocol.Epoch
	length time.Duration // D; 0: the guard has no deadline
}

// reach is how far the logs of the voters are known to match the leader's.
type reach struct {
	epoch protocol.Epoch
	index map[protocol.NodeID]uint64
}

// note records that a voter has the leader's log of epoch up to index.
func (r *reach) note(epoch protocol.Epoch, voter protocol.NodeID, index uint64) {
	if epoch > r.epoch {
		r.epoch, r.index = epoch, map[protocol.NodeID]uint64{}
	}
	if epoch == r.epoch && index > r.index[voter] {
		r.index[voter] = index
	}
}

// of returns the index that a voter has reached in epoch, 0 if unknown.
func (r *reach) of(epoch protocol.Epoch, voter protocol.NodeID) uint64 {
	if epoch != r.epoch {
		return 0
	}
	return r.index[voter]
}

// configuration is a Raft configuration that this leader has used.
type configuration struct {
	voters []protocol.NodeID
	index  uint64 // once this is committed, so is the configuration
}

// Bar implements failover.Lease: from now on this node supports no leader of an epoch below
// epoch.
func (l *lease) Bar(epoch protocol.Epoch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.barred = max(l.barred, epoch)
}

// Age implements failover.Lease. It returns how long ago this node last supported a leader
// of an epoch below epoch, and which epoch that was. Call it after Bar(epoch); before, the
// answer may be outdated at once.
func (l *lease) Age(epoch protocol.Epoch) (time.Duration, protocol.Epoch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.support.Age(epoch, l.clock())
}

// release returns what to answer a leader of epoch: Raft's answer, or an error if this node
// is promised to a later epoch.
func (l *lease) release(epoch protocol.Epoch, answer raft.RPCResponse) raft.RPCResponse {
	l.mu.Lock()
	defer l.mu.Unlock()
	if epoch < l.barred { // I5
		return raft.RPCResponse{Error: fmt.Errorf("%w, %d", errWithheld, l.barred)}
	}
	if reply, is := answer.Response.(*raft.AppendEntriesResponse); is && reply.Success && answer.Error == nil {
		l.support.Note(epoch, l.clock())
		l.silences.heardFrom(epoch, l.clock())
	}
	return answer
}

// barredFor returns an error if a message of a leader of epoch need not go to Raft at all.
func (l *lease) barredFor(epoch protocol.Epoch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if epoch < l.barred {
		return fmt.Errorf("%w, %d", errWithheld, l.barred)
	}
	return nil
}

// succeeded records that a voter has confirmed a message that was sent at sent. Its log
// matches the leader's up to index.
func (l *lease) succeeded(id raft.ServerID, epoch protocol.Epoch, sent time.Duration, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewals.Note(epoch, ParseServerID(id), sent)
	l.reach.note(epoch, ParseServerID(id), index)
	l.renew(epoch)
	close(l.moved)
	l.moved = make(chan struct{})
}

// Renew implements failover.Lease. It extends a guard that was just opened, by the renewals
// so far. Every later renewal extends the guard itself.
func (l *lease) Renew(epoch protocol.Epoch, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = grant{epoch, d}
	l.renew(epoch)
}

// renew extends the guard. The caller holds mu, so a deadline for an older configuration
// never replaces one for a newer.
func (l *lease) renew(epoch protocol.Epoch) {
	if l.guard == nil || epoch != l.held.epoch {
		return
	}
	if l.held.length == 0 {
		l.guard.Extend(epoch, fencing.NoDeadline)
		return
	}
	if deadline, runs := l.renewals.Deadline(epoch, l.held.length, l.clock(), l.voters()...); runs {
		l.guard.Extend(epoch, deadline)
	}
}

// voters returns the voters of every configuration that may be in force: the latest one,
// and earlier ones until the latest is committed. Raft does not show which configuration is
// committed. So this leader remembers Raft's last entry when it first saw a configuration;
// once that entry is committed, so is the configuration. The caller holds mu.
//
// Goroutines of Raft may call this before raft.NewRaft has returned. They wait for serve.
func (l *lease) voters() [][]protocol.NodeID {
	<-l.running
	r := l.current()
	latest := votersOf(r)
	if n := len(l.known); n == 0 || !slices.Equal(l.known[n-1].voters, latest) {
		l.known = append(l.known, configuration{latest, r.LastIndex()})
	}
	if newest := l.known[len(l.known)-1]; r.CommitIndex() >= newest.index {
		l.known = append(l.known[:0], newest)
	}
	out := make([][]protocol.NodeID, 0, len(l.known))
	for _, c := range l.known {
		out = append(out, c.voters)
	}
	return out
}

// awaitQuorum returns nil when a quorum has confirmed messages that this leader of epoch
// sent at since or later. So nobody had been elected in a later epoch at since. An error
// from failed and the end of ctx end the wait.
func (l *lease) awaitQuorum(ctx context.Context, epoch protocol.Epoch, since time.Duration, failed <-chan error) error {
	for {
		l.mu.Lock()
		at, known := l.renewals.Since(epoch, l.clock(), l.voters()...)
		moved := l.moved
		l.mu.Unlock()
		if known && at >= since {
			return nil
		}
		select {
		case <-moved:
		case err := <-failed:
			if err != nil {
				return err
			}
			failed = nil // Raft has its quorum, but the renewals have not been recorded yet
		case <-ctx.Done():
			return fmt.Errorf("%w: no quorum has answered in time: %w", unanswered(ctx), context.Cause(ctx))
		}
	}
}

// followedAt returns the last time at which a quorum followed this node as the leader of term.
// It returns false if there was none, or if this node does not lead.
func (l *lease) followedAt(term uint64) (time.Duration, bool) {
	if l.current().State() != raft.Leader {
		return 0, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renewals.Since(protocol.Epoch(term), l.clock(), l.voters()...)
}

// reached returns the index up to which a node has the log of this leader of epoch, 0 if unknown.
func (l *lease) reached(epoch protocol.Epoch, id protocol.NodeID) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reach.of(epoch, id)
}

// furthest returns the other voter with the longest known part of this leader's log, NoNode
// if there is none.
func (l *lease) furthest(epoch protocol.Epoch) protocol.NodeID {
	var best protocol.NodeID
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range votersOf(l.current()) {
		if id != l.local && (best == protocol.NoNode || l.reach.of(epoch, id) > l.reach.of(epoch, best)) {
			best = id
		}
	}
	return best
}
