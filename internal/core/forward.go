package core

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Bounds of a request to the Raft leader.
const (
	// DefaultRequestTimeout bounds a request whose context has no deadline.
	DefaultRequestTimeout = 5 * time.Second
	// MaxRequestTimeout bounds what a forwarded request may ask for.
	MaxRequestTimeout = 60 * time.Second

	leaderPollInterval = 10 * time.Millisecond  // between two checks for a leader
	quorumProbeTimeout = 200 * time.Millisecond // for a voter to prove that it is reachable
)

// request is something that only the Raft leader can do.
type request struct {
	what    string                      // for errors
	here    func(context.Context) error // does it, if this node leads
	forward protocol.ForwardRequest     // asks another leader to do it
	reply   func(payload []byte) error  // takes that leader's answer; nil: there is none
}

// Switchover hands the primacy to another node, NoNode for the best replica. It may be
// called on any node. ha.Node.Switchover has the whole contract.
func (n *Node) Switchover(ctx context.Context, to protocol.NodeID) error {
	return n.atLeader(ctx, request{
		what: "switchover",
		here: func(ctx context.Context) error { return n.Driver.Switchover(ctx, to) },
		forward: protocol.ForwardRequest{Kind: protocol.ForwardSwitchover,
			Payload: binary.LittleEndian.AppendUint64(nil, uint64(to))},
	})
}

// budget is the time of a request. try ends earlier than all, which leaves time to find the reason of a failure.
type budget struct {
	all, try context.Context
	cancel   func()
}

func newBudget(ctx context.Context) budget {
	all, cancelAll := bounded(ctx)
	deadline, _ := all.Deadline()
	try, cancel := context.WithDeadline(all, deadline.Add(-min(quorumProbeTimeout, time.Until(deadline)/4)))
	return budget{all, try, func() { cancel(); cancelAll() }}
}

// atLeader sends r to the Raft leader, which may be this node.
func (n *Node) atLeader(ctx context.Context, r request) error {
	if n.life.Err() != nil {
		return failover.ErrClosed
	}
	limit := newBudget(ctx)
	defer limit.cancel()
	return n.insist(limit, nil, r)
}

// insist repeats a request while it is certain that nothing was done. When the time is over, it checks whether a
// quorum is missing, and returns that as the reason. err is the failure of a first attempt, nil if there was none.
func (n *Node) insist(limit budget, err error, r request) error {
	for {
		if err == nil || errors.Is(err, failover.ErrNotLeader) && !errors.Is(err, failover.ErrOutcomeUnknown) {
			err = n.askLeader(limit.try, r)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, failover.ErrOutcomeUnknown):
			return n.explain(limit.all, r.what, true, err)
		case errors.As(err, new(*fsm.RevisionError)):
			return err // the leader's answer
		case !errors.Is(err, failover.ErrNotLeader) && !errors.Is(err, failover.ErrNotSent) && limit.try.Err() == nil:
			return fmt.Errorf("%s: %w", r.what, err)
		}
		select {
		case <-limit.try.Done():
			return n.explain(limit.all, r.what, false, err)
		case <-n.life.Done():
			return failover.ErrClosed
		case <-time.After(leaderPollInterval):
			err = nil
		}
	}
}

// bounded returns ctx with a deadline.
func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, DefaultRequestTimeout)
}

// askLeader tries once.
func (n *Node) askLeader(ctx context.Context, r request) error {
	leader, _ := n.Consensus.Leader()
	if leader == n.cfg.Local {
		return r.here(ctx)
	}
	if leader == protocol.NoNode {
		return &failover.NotLeaderError{}
	}
	if err := checkLeaderKnows(ctx, n.cfg.Peers, leader, r.forward); err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	if left := time.Until(deadline).Microseconds(); left > 0 {
		r.forward.TimeoutUS = uint64(left)
	}
	answer, err := n.callLeader(ctx, leader, r.forward)
	if err != nil {
		if r.forward.Kind == protocol.ForwardReadIndex || errors.Is(err, failover.ErrNotSent) {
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
		return fmt.Errorf("%w: %s", failover.ErrOutcomeUnknown, reply.Payload)
	case protocol.ForwardDiffers:
		// protocol.Decode has checked the length.
		return &fsm.RevisionError{Have: binary.LittleEndian.Uint64(reply.Payload)}
	}
	return fmt.Errorf("node %s rejected the request: %s", leader, reply.Payload)
}

// callLeader forwards a request to the leader. It gives up when Raft has another leader,
// because one that hangs never answers. A switchover is different: its answer comes from the
// earlier primary, after the change.
func (n *Node) callLeader(ctx context.Context, leader protocol.NodeID,
	r protocol.ForwardRequest) (protocol.Message, error) {
	if r.Kind == protocol.ForwardSwitchover {
		return n.cfg.Peers.Call(ctx, leader, r)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		check := time.NewTicker(leaderPollInterval)
		defer check.Stop()
		for {
			select {
			case <-check.C:
			case <-ctx.Done():
				return
			}
			if now, _ := n.Consensus.Leader(); now != leader && now != protocol.NoNode {
				cancel(fmt.Errorf("node %d leads now", now))
				return
			}
		}
	})
	return n.cfg.Peers.Call(ctx, leader, r)
}

// serveForward handles a request that another node forwards to this one as the leader.
func (n *Node) serveForward(ctx context.Context, from protocol.NodeID,
	r protocol.ForwardRequest) protocol.ForwardReply {
	timeout := time.Duration(min(r.TimeoutUS, uint64(MaxRequestTimeout/time.Microsecond))) * time.Microsecond
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var payload []byte
	var err error
	switch r.Kind {
	case protocol.ForwardPropose, protocol.ForwardProposeIf:
		payload, err = n.serveProposal(ctx, r)
	case protocol.ForwardIntroduce:
		payload, err = json.Marshal(n.introduction())
	case protocol.ForwardWrites:
		err = n.serveWrites(ctx, r.Payload)
	case protocol.ForwardSurveyTiming:
		payload, err = json.Marshal(n.surveyTiming(ctx))
	case protocol.ForwardResetTiming:
		err = n.serveReset(ctx, r.Payload)
	case protocol.ForwardFailovers:
		payload, err = json.Marshal(n.ownFailovers())
	case protocol.ForwardAdoptTiming:
		err = n.orderAdoption(ctx, binary.LittleEndian.Uint64(r.Payload)) // protocol.Decode has checked the length
	case protocol.ForwardReadIndex:
		var index uint64
		if index, err = n.readIndexHere(ctx); err == nil {
			payload = binary.LittleEndian.AppendUint64(nil, index)
		}
	case protocol.ForwardSwitchover:
		if len(r.Payload) != 8 {
			err = fmt.Errorf("the payload of a switchover has %d bytes, want 8", len(r.Payload))
			break
		}
		err = n.Driver.Switchover(ctx, protocol.NodeID(binary.LittleEndian.Uint64(r.Payload)))
		if errors.Is(err, failover.ErrNoQuorum) { // the target does not answer: repeating the request does not help
			return protocol.ForwardReply{Status: protocol.ForwardRefused, Payload: []byte(err.Error())}
		}
	default:
		err = fmt.Errorf("request of unknown kind %d: node %s runs another version; upgrade the older one", r.Kind, from)
	}
	return forwardReply(payload, err)
}

func forwardReply(payload []byte, err error) protocol.ForwardReply {
	var differs *fsm.RevisionError
	switch {
	case errors.As(err, &differs):
		payload = binary.LittleEndian.AppendUint64(nil, differs.Have)
		return protocol.ForwardReply{Status: protocol.ForwardDiffers, Payload: payload}
	case err == nil:
		return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}
	case errors.Is(err, failover.ErrOutcomeUnknown):
		return protocol.ForwardReply{Status: protocol.ForwardUnknown, Payload: []byte(err.Error())}
	case errors.Is(err, failover.ErrNotLeader), errors.Is(err, failover.ErrClosed): // another node may lead
		return protocol.ForwardReply{Status: protocol.ForwardNotLeader}
	case errors.Is(err, failover.ErrNoQuorum):
		return protocol.ForwardReply{Status: protocol.ForwardNoQuorum}
	}
	return protocol.ForwardReply{Status: protocol.ForwardRefused, Payload: []byte(err.Error())}
}

// explain returns why a request has failed: the missing quorum if there is none, cause
// otherwise.
func (n *Node) explain(ctx context.Context, what string, unknown bool, cause error) error {
	voters := n.Consensus.Voters()
	e := failover.QuorumError{What: what, Voters: len(voters), Needed: len(voters)/2 + 1, Unknown: unknown}
	if e.Reachable = n.countReachable(ctx, voters); e.Reachable < e.Needed {
		return &e
	}
	return fmt.Errorf("%s: %w", what, cause)
}

// countReachable returns how many voters answer a heartbeat, this node included.
func (n *Node) countReachable(ctx context.Context, voters []protocol.NodeID) int {
	return n.countAnswers(ctx, voters, n.Driver.Heartbeat())
}

// countAnswers returns how many nodes answer a message, this node included.
func (n *Node) countAnswers(ctx context.Context, nodes []protocol.NodeID, m protocol.Message) int {
	ctx, cancel := context.WithTimeout(ctx, quorumProbeTimeout)
	defer cancel()
	var count atomic.Int64
	var probes sync.WaitGroup
	for _, id := range nodes {
		if id == n.cfg.Local {
			count.Add(1)
			continue
		}
		probes.Go(func() {
			if _, err := n.cfg.Peers.Call(ctx, id, m); err == nil {
				count.Add(1)
			}
		})
	}
	probes.Wait()
	return int(count.Load())
}
