package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/timeouts"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// roundTripSamples is how many round trips to a node are measured. The shortest counts: the first may
	// include a handshake, and a busy moment is no property of the network.
	roundTripSamples = 4
	// measureTimeout bounds that measurement. A node that is slower counts as missing.
	measureTimeout = time.Second
)

// timingSurvey is the answer to protocol.ForwardSurveyTiming.
type timingSurvey struct {
	RoundTrips map[protocol.NodeID]time.Duration `json:"round_trips"` // to the voters that answer
	Revision   uint64                            `json:"revision"`    // the latest that the node knows
}

// askAll calls ask for all nodes but this one at the same time, and returns the answers.
func askAll[T any](n *Node, nodes []protocol.NodeID, ask func(protocol.NodeID) (T, bool)) map[protocol.NodeID]T {
	answers := map[protocol.NodeID]T{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range nodes {
		if id == n.cfg.Local {
			continue
		}
		calls.Go(func() {
			if answer, ok := ask(id); ok {
				mu.Lock()
				defer mu.Unlock()
				answers[id] = answer
			}
		})
	}
	calls.Wait()
	return answers
}

// surveyTiming measures for at most half of the time that ctx has left.
func (n *Node) surveyTiming(ctx context.Context) timingSurvey {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, min(measureTimeout, time.Until(deadline)/2))
	defer cancel()
	trips := askAll(n, n.Consensus.Voters(), func(id protocol.NodeID) (shortest time.Duration, answered bool) {
		for range roundTripSamples {
			start := time.Now()
			if _, err := n.cfg.Peers.Call(ctx, id, n.Driver.Heartbeat()); err != nil {
				continue
			}
			if took := time.Since(start); !answered || took < shortest {
				shortest, answered = took, true
			}
		}
		return shortest, answered
	})
	_, committed := n.committedTiming()
	return timingSurvey{trips, max(committed, n.times.Load().revision)}
}

// tell sends a request that every member answers. ctx has a deadline.
func (n *Node) tell(ctx context.Context, id protocol.NodeID, kind protocol.ForwardKind, payload []byte) ([]byte, bool) {
	deadline, _ := ctx.Deadline()
	reply, err := n.cfg.Peers.Call(ctx, id, protocol.ForwardRequest{Kind: kind, Payload: payload,
		TimeoutUS: uint64(max(time.Until(deadline).Microseconds(), 0))})
	answer, is := reply.(protocol.ForwardReply)
	return answer.Payload, err == nil && is && answer.Status == protocol.ForwardOK
}

// measureFor asks all voters for their round trips. It also returns the latest revision of the timing that any
// of them knows. A node of an older version does not measure, but is measured.
func (n *Node) measureFor(ctx context.Context, t fsm.Timing) (c timeouts.Change, revision uint64) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, min(2*measureTimeout, time.Until(deadline)/2))
	defer cancel()
	voters, own := n.Consensus.Voters(), make(chan timingSurvey, 1)
	go func() { own <- n.surveyTiming(ctx) }()
	surveys := askAll(n, voters, func(id protocol.NodeID) (s timingSurvey, ok bool) {
		payload, ok := n.tell(ctx, id, protocol.ForwardSurveyTiming, nil)
		return s, ok && json.Unmarshal(payload, &s) == nil
	})
	local := <-own
	if slices.Contains(voters, n.cfg.Local) || len(surveys) == 0 { // the distance of a replica does not matter
		surveys[n.cfg.Local] = local
	}
	c = timeouts.Change{Current: n.Settings().CheckTimeout, Wanted: t.CheckTimeout, Election: t.ElectionTimeout}
	for _, s := range surveys {
		revision = max(revision, s.Revision, local.Revision)
		for _, trip := range s.RoundTrips {
			c.RoundTrip = max(c.RoundTrip, trip)
		}
	}
	c.Missing = slices.DeleteFunc(voters, func(id protocol.NodeID) bool {
		_, measured := local.RoundTrips[id]
		_, answered := surveys[id]
		return measured || answered
	})
	return c, revision
}

// SetTiming commits a timing, unless timeouts.Change.Refusal rules it out.
func (n *Node) SetTiming(ctx context.Context, t fsm.Timing) error {
	if n.life.Err() != nil {
		return failover.ErrClosed
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	change, _ := n.measureFor(ctx, t)
	voters := len(n.Consensus.Voters())
	if answer := voters - len(change.Missing); answer <= voters/2 {
		return &failover.QuorumError{What: "set the timing", Voters: voters, Needed: voters/2 + 1, Reachable: answer}
	}
	if why := change.Refusal(); why != "" {
		return refuse("%s", why)
	}
	write, err := fsm.TimingCommand(t)
	err = n.CommitRule(ctx, write, err)
	if errors.Is(err, failover.ErrNotLeader) || errors.Is(err, failover.ErrOutcomeUnknown) {
		return fmt.Errorf("%w (if the current timing lets no leader last, run `aiondb-ha timing reset`)", err)
	}
	return err
}

// ResetTiming makes all members that answer use a timing at once, and returns those that do not. It needs no
// quorum. The nodes commit the timing when they have one again; see commitReset.
//
// It touches no lease. A restart of Raft ends the epoch of a primary, and a successor waits for the length in
// the last fork.
func (n *Node) ResetTiming(ctx context.Context, t fsm.Timing) (missed []protocol.NodeID, err error) {
	if n.life.Err() != nil {
		return nil, failover.ErrClosed
	}
	if why := n.Waiting(); why != "" {
		return nil, refuse("this node takes no part in the cluster, run the command on another: %s", why)
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	change, revision := n.measureFor(ctx, t)
	if change.Reset = true; change.Refusal() != "" {
		return nil, refuse("%s", change.Refusal())
	}
	_, invalid := fsm.TimingCommand(t)
	payload, err := json.Marshal(AdoptedTiming{Timing: t, Revision: revision})
	if err := errors.Join(invalid, err); err != nil {
		return nil, refuse("%v", err)
	}
	own := make(chan error, 1)
	go func() { own <- n.serveReset(ctx, payload) }()
	// All nodes restart Raft at once, so each may first wait until its requests to the others have timed out.
	limited, cancel := context.WithTimeout(ctx, 3*orderTimeout)
	defer cancel()
	failed := askAll(n, slices.Collect(maps.Keys(n.Consensus.Addresses())), func(id protocol.NodeID) (any, bool) {
		_, ok := n.tell(limited, id, protocol.ForwardResetTiming, payload)
		return nil, !ok
	})
	return slices.Sorted(maps.Keys(failed)), <-own
}

// serveReset answers protocol.ForwardResetTiming.
func (n *Node) serveReset(ctx context.Context, payload []byte) error {
	var t AdoptedTiming
	if err := json.Unmarshal(payload, &t); err != nil {
		return err
	}
	if t.CheckInterval <= 0 || t.CheckTimeout <= t.CheckInterval || t.ElectionTimeout <= t.CheckTimeout {
		return fmt.Errorf("the timing %s is invalid", payload)
	}
	return n.inTurn(ctx, func(context.Context) error {
		t.Revision, t.Reset = max(t.Revision, n.times.Load().revision), true
		_, err := n.useTiming(&t)
		return err
	})
}

// commitReset proposes the timing that this node has from a reset. A primary then spreads it like any other.
func (n *Node) commitReset() error {
	own := n.times.Load()
	_, revision := n.committedTiming()
	if leader, _ := n.Consensus.Leader(); leader == protocol.NoNode || !own.basis().Commits(revision) {
		return nil
	}
	write, err := fsm.TimingCommand(*own.reset)
	if err == nil {
		_, err = n.propose(n.life, write, &revision)
	}
	return err
}
