// Package route takes commands and reads to the Raft leader. It is the one path into Raft's log.
package route

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Bounds of a request to the Raft leader.
const (
	// DefaultRequestTimeout bounds a request whose context has no deadline. It grows with distance.
	DefaultRequestTimeout = pace.Patience
	// MaxRequestTimeout bounds what a forwarded request may ask for.
	MaxRequestTimeout = 2 * pace.PatienceLong

	LeaderPollInterval = pace.PollBusy / 2 // between two checks for a leader

	// minProbe is the least time, besides a round trip, after which the silence of a voter means anything.
	minProbe = 20 * time.Millisecond
)

// Router takes requests to the Raft leader, and decides whether one that has failed may be repeated.
type Router struct {
	life    context.Context
	cluster *metadata.Cluster
	raft    *consensus.Consensus
	fsm     *fsm.FSM
	log     logstore.Store
	calls   *peers.Caller
	reads   *sharedReads
}

// NewRouter returns the Router of a node. Its requests end with life.
func NewRouter(life context.Context, cluster *metadata.Cluster, log logstore.Store, calls *peers.Caller) *Router {
	return &Router{life, cluster, cluster.Raft, cluster.FSM, log, calls, newSharedReads()}
}

// Request is something that only the Raft leader can do.
type Request struct {
	What    string                      // for errors
	Here    func(context.Context) error // does it, if this node leads
	Forward protocol.ForwardRequest     // asks another leader to do it
	reply   func(payload []byte) error  // takes that leader's answer; nil: there is none
}

// budget is the time of a request. try ends earlier than all, which leaves time to find the reason of a failure.
type budget struct {
	all, try context.Context
	cancel   func()
}

func (l *Router) newBudget(ctx context.Context) budget {
	all, cancelAll := l.calls.Bounded(ctx)
	deadline, _ := all.Deadline()
	try, cancel := context.WithDeadline(all, deadline.Add(-min(l.calls.Glance(), time.Until(deadline)/4)))
	return budget{all, try, func() { cancel(); cancelAll() }}
}

// spare returns the time between the two deadlines.
func (b budget) spare() time.Duration {
	all, _ := b.all.Deadline()
	try, _ := b.try.Deadline()
	return all.Sub(try)
}

// Do sends r to the Raft leader, which may be this node.
func (l *Router) Do(ctx context.Context, r Request) error {
	if l.life.Err() != nil {
		return l.cluster.Closed()
	}
	limit := l.newBudget(ctx)
	defer limit.cancel()
	return l.insist(limit, nil, r)
}

// insist repeats a request while it is certain that nothing was done. When the time is over, it checks whether a
// quorum is missing, and returns that as the reason. err is the failure of a first attempt, nil if there was none.
func (l *Router) insist(limit budget, err error, r Request) error {
	for {
		if err == nil || notLeader(err) {
			err = l.askLeader(limit.try, r)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, failover.ErrOutcomeUnknown):
			return l.explain(limit, r.What, true, err)
		case errors.As(err, new(*fsm.RevisionError)):
			return err // the leader's answer
		case !errors.Is(err, failover.ErrNotLeader) && !errors.Is(err, failover.ErrNotSent) && limit.try.Err() == nil:
			return fmt.Errorf("%s: %w", r.What, err)
		}
		select {
		case <-limit.try.Done():
			return l.explain(limit, r.What, false, err)
		case <-l.life.Done():
			return l.cluster.Closed()
		case <-time.After(LeaderPollInterval):
			err = nil
		}
	}
}

// notLeader reports whether an attempt has certainly done nothing, because its node does not lead.
func notLeader(err error) bool {
	return errors.Is(err, failover.ErrNotLeader) && !errors.Is(err, failover.ErrOutcomeUnknown)
}

// askLeader tries once.
func (l *Router) askLeader(ctx context.Context, r Request) error {
	leader, _ := l.raft.Leader()
	if leader == l.cluster.Local {
		return r.Here(ctx)
	}
	if leader == protocol.NoNode {
		return &failover.NotLeaderError{}
	}
	if err := checkLeaderKnows(ctx, l.calls, leader, r.Forward); err != nil {
		return err
	}
	isRead := r.Forward.Kind == protocol.ForwardReadIndex
	ask := func() (protocol.Message, error) { return l.callLeader(ctx, leader, peers.Timed(ctx, r.Forward)) }
	var answer protocol.Message
	var err error
	if isRead {
		answer, err = l.reads.answerFor(ctx, ask)
	} else {
		answer, err = ask()
	}
	if err != nil {
		if isRead || errors.Is(err, failover.ErrNotSent) {
			return fmt.Errorf("%w: %w", &failover.NotLeaderError{Leader: leader}, err)
		}
		return fmt.Errorf("%w: node %s received the request and did not answer: %w", failover.ErrOutcomeUnknown, leader, err)
	}
	reply, ok := answer.(protocol.ForwardReply)
	if !ok {
		return fmt.Errorf("node %s answered a forwarded request with %T", leader, answer)
	}
	switch reply.Status {
	case protocol.ForwardOK:
		if r.reply == nil {
			return nil
		}
		return r.reply(reply.Payload)
	case protocol.ForwardNotLeader, protocol.ForwardNoQuorum:
		return &failover.NotLeaderError{Leader: leader}
	case protocol.ForwardUnknown:
		return fmt.Errorf("%w: %s", failover.ErrOutcomeUnknown,
			bytes.TrimPrefix(reply.Payload, []byte(failover.ErrOutcomeUnknown.Error()+": ")))
	case protocol.ForwardDiffers:
		// protocol.Decode has checked the length.
		return &fsm.RevisionError{Have: binary.LittleEndian.Uint64(reply.Payload)}
	}
	if causes, is := bytes.CutPrefix(reply.Payload, []byte(failover.ErrNoSuccessor.Error())); is {
		return fmt.Errorf("%w%s", failover.ErrNoSuccessor, causes)
	}
	return fmt.Errorf("node %s rejected the request: %s", leader, reply.Payload)
}

// callLeader forwards a request to the leader. It gives up soon after Raft has another leader,
// because one that hangs never answers. A switchover is different: its answer comes from the
// earlier primary, after the change.
func (l *Router) callLeader(ctx context.Context, leader protocol.NodeID,
	r protocol.ForwardRequest) (protocol.Message, error) {
	if r.Kind == protocol.ForwardSwitchover {
		return l.calls.Call(ctx, leader, r)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		for upkeep.Pause(ctx, LeaderPollInterval) {
			if now, _ := l.raft.Leader(); now != leader && now != protocol.NoNode {
				if r.Kind != protocol.ForwardReadIndex { // only the answer tells whether a write may be repeated
					upkeep.Pause(ctx, l.calls.Distance(leader).Echo())
				}
				cancel(fmt.Errorf("node %d leads now", now))
				return
			}
		}
	})
	return l.calls.Call(ctx, leader, r)
}

// explain returns why a request has failed: the missing quorum if there is none, cause
// otherwise. A caller that has canceled, or has left no time to ask the voters, learns only that.
func (l *Router) explain(limit budget, what string, unknown bool, cause error) error {
	voters := l.raft.Voters()
	e := failover.QuorumError{What: what, Voters: len(voters), Needed: len(voters)/2 + 1, Unknown: unknown}
	e.Reachable = len(voters) - len(l.calls.Silent(limit.all, voters, l.calls.Heartbeat()))
	leader, _ := l.raft.Leader()
	hasty := limit.try.Err() != nil && leader != protocol.NoNode &&
		limit.spare() < minProbe+time.Duration(l.calls.Distance())
	switch {
	case errors.Is(limit.all.Err(), context.Canceled):
		return Abandoned(limit.all, what, unknown)
	case e.Reachable < e.Needed && (!hasty || limit.all.Err() == nil):
		return &e
	case hasty && (errors.Is(cause, failover.ErrNoQuorum) || errors.Is(cause, failover.ErrNotLeader)):
		return Abandoned(limit.try, what, unknown)
	}
	return fmt.Errorf("%s: %w", what, cause)
}

// Latest returns a state with every write that was acknowledged before the call.
func (l *Router) Latest(ctx context.Context) (*fsm.State, error) {
	var index uint64
	err := l.Do(ctx, Request{
		What: "read",
		Here: func(ctx context.Context) (err error) {
			index, err = l.ReadIndexHere(ctx)
			return err
		},
		Forward: protocol.ForwardRequest{Kind: protocol.ForwardReadIndex},
		reply: func(payload []byte) error {
			if len(payload) != 8 {
				return fmt.Errorf("read index of %d bytes, want 8", len(payload))
			}
			index = binary.LittleEndian.Uint64(payload)
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	if err := l.fsm.Wait(ctx, index); err != nil {
		return nil, fmt.Errorf("catch up with the leader: %w", err)
	}
	return l.cluster.State(), nil
}

// ReadIndexHere returns the index of the last command that a read must reflect, if this
// node leads.
func (l *Router) ReadIndexHere(ctx context.Context) (uint64, error) {
	commit, err := l.raft.ReadIndex(ctx)
	if err != nil {
		return 0, err
	}
	return l.fsm.CommandIndex(l.log, commit)
}
