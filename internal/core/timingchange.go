package core

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// roundTripSamples is how many round trips to a node are measured. The shortest counts: the first may
// include a handshake, and a busy moment is no property of the network.
const roundTripSamples = 4

// timingSurvey is the answer to protocol.ForwardSurveyTiming.
type timingSurvey struct {
	RoundTrips map[protocol.NodeID]time.Duration `json:"round_trips"` // to the voters that answer
	Revision   uint64                            `json:"revision"`    // the latest that the node knows
}

// resetOrder is the payload of protocol.ForwardResetTiming. An older version would pin an automatic timing. So that is
// in a field which it does not know, and it refuses the order.
type resetOrder struct {
	directory.AdoptedTiming
	Chosen *directory.AdoptedTiming `json:"chosen,omitempty"`
}

func orderReset(t directory.AdoptedTiming) resetOrder {
	if t.Automatic {
		return resetOrder{Chosen: &t}
	}
	return resetOrder{AdoptedTiming: t}
}

// survey measures for at most half of the time that ctx has left.
func (k *Timekeeper) survey(ctx context.Context) timingSurvey {
	deadline, _ := ctx.Deadline()
	// A node that is slower counts as missing.
	ctx, cancel := context.WithTimeout(ctx, min(k.calls.Distance().Answer(), time.Until(deadline)/2))
	defer cancel()
	trips, _ := peers.AskEach(k.local, k.raft.Voters(), func(id protocol.NodeID) (_ time.Duration, err error) {
		var took []time.Duration
		for range roundTripSamples {
			start := time.Now()
			if _, err = k.calls.Call(ctx, id, k.driver.Heartbeat()); err == nil {
				took = append(took, time.Since(start))
			}
		}
		if took == nil {
			return 0, err
		}
		return slices.Min(took), nil
	})
	_, committed := k.cluster.State().Timing()
	return timingSurvey{trips, max(committed, k.times.Load().revision)}
}

// measureFor measures for a change, and does so again if a round trip rules it out: one busy second can take up
// all samples.
func (k *Timekeeper) measureFor(ctx context.Context, t fsm.Timing) (c plan.TimingChange, revision uint64) {
	if c, revision = k.measureOnce(ctx, t); !c.TooFar() {
		return c, revision
	}
	again, later := k.measureOnce(ctx, t)
	if again.RoundTrip < c.RoundTrip && len(again.Missing) == 0 { // a missing voter may be the far one
		c = again
	}
	return c, max(revision, later)
}

// measureOnce asks all voters for their round trips. It also returns the latest revision of the timing that any
// of them knows. A node of an older version does not measure, but is measured.
func (k *Timekeeper) measureOnce(ctx context.Context, t fsm.Timing) (c plan.TimingChange, revision uint64) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, min(2*k.calls.Distance().Answer(), time.Until(deadline)/2))
	defer cancel()
	voters, own := k.raft.Voters(), make(chan timingSurvey, 1)
	go func() { own <- k.survey(ctx) }()
	surveys, _ := peers.AskEach(k.local, voters, func(id protocol.NodeID) (timingSurvey, error) {
		return peers.Ask[timingSurvey](ctx, k.calls, id, protocol.ForwardSurveyTiming)
	})
	local := <-own
	if slices.Contains(voters, k.local) || len(surveys) == 0 { // the distance of a replica does not matter
		surveys[k.local] = local
	}
	c = plan.TimingChange{Current: max(k.Settings().CheckTimeout, k.Latest().CheckTimeout), Wanted: t.CheckTimeout,
		Election: t.ElectionTimeout, Chosen: t.Automatic}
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

// Set commits a timing, unless plan.TimingChange.Refusal rules it out.
func (k *Timekeeper) Set(ctx context.Context, t fsm.Timing) error {
	if k.life.Err() != nil {
		return k.cluster.Closed()
	}
	ctx, cancel := k.calls.Bounded(ctx)
	defer cancel()
	if err := k.operations.mayStart(ops.Timing); err != nil {
		return err
	}
	change, _ := k.measureFor(ctx, t)
	if errors.Is(ctx.Err(), context.Canceled) {
		return route.Abandoned(ctx, "set the timing", false)
	}
	voters := len(k.raft.Voters())
	if answer := voters - len(change.Missing); answer <= voters/2 {
		return &failover.QuorumError{What: "set the timing", Voters: voters, Needed: voters/2 + 1, Reachable: answer}
	}
	if why := change.Refusal(); why != "" {
		return route.Refuse("%s", why)
	}
	write, err := fsm.TimingCommand(t)
	err = k.proposer.CommitRule(ctx, write, err)
	if errors.Is(err, failover.ErrNotLeader) || errors.Is(err, failover.ErrOutcomeUnknown) {
		return fmt.Errorf("%w (if the current timing lets no leader last, run `aiondb-ha timing reset`)", err)
	}
	return err
}

// Reset makes all members that answer use a timing at once, and returns those that do not. It needs no
// quorum. The nodes commit the timing when they have one again; see plan.CommitReset.
//
// It touches no lease. A restart of Raft ends the epoch of a primary, and a successor waits for the length in
// the last fork.
func (k *Timekeeper) Reset(ctx context.Context, t fsm.Timing) (missed []protocol.NodeID, err error) {
	if k.life.Err() != nil {
		return nil, k.cluster.Closed()
	}
	if why := k.dir.Waits(); why != "" {
		return nil, route.Refuse("this node takes no part in the cluster, run the command on another: %s", why)
	}
	ctx, cancel := k.calls.Bounded(ctx)
	defer cancel()
	if err := k.operations.mayStart(ops.TimingReset); err != nil {
		return nil, err
	}
	change, revision := k.measureFor(ctx, t)
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, route.Abandoned(ctx, "reset the timing", false)
	}
	if change.Reset = true; change.Refusal() != "" {
		return nil, route.Refuse("%s", change.Refusal())
	}
	_, invalid := fsm.TimingCommand(t)
	payload, err := json.Marshal(orderReset(directory.AdoptedTiming{Timing: t, Revision: revision}))
	if err := errors.Join(invalid, err); err != nil {
		return nil, route.Refuse("%v", err)
	}
	if dry.Run(ctx) {
		return change.Missing, nil
	}
	own := make(chan error, 1)
	go func() { own <- k.serveReset(ctx, payload) }()
	// All nodes restart Raft at once, so each may first wait until its requests to the others have timed out.
	limited, cancel := context.WithTimeout(ctx, 6*k.calls.Distance().Answer())
	defer cancel()
	confirmed, failed := peers.AskEach(k.local, k.cluster.Listed(), func(id protocol.NodeID) ([]byte, error) {
		return peers.Tell(limited, k.calls, id, protocol.ForwardRequest{Kind: protocol.ForwardResetTiming, Payload: payload})
	})
	// Nobody takes an order from a removed node, and that node may not know of its removal yet.
	if len(confirmed) == 0 && k.roster.dismisses(k.peers.AskAll(ctx, k.calls.Distance().Answer())) {
		<-own //nolint:errcheck // the refusal matters more
		return nil, route.Refuse("this node is no longer a member of the cluster, run the command on another")
	}
	return slices.Sorted(maps.Keys(failed)), <-own
}

// serveReset answers protocol.ForwardResetTiming.
func (k *Timekeeper) serveReset(ctx context.Context, payload []byte) error {
	var order resetOrder
	if err := json.Unmarshal(payload, &order); err != nil {
		return err
	}
	t := *cmp.Or(order.Chosen, &order.AdoptedTiming)
	if t.CheckInterval <= 0 || t.CheckTimeout <= t.CheckInterval || t.ElectionTimeout <= t.CheckTimeout {
		return fmt.Errorf("the timing %s is invalid", payload)
	}
	return k.inTurn(ctx, func(context.Context) error {
		basis := k.times.Load().basis().AfterReset(t.Revision)
		t.Revision, t.Reset = basis.Revision, basis.Reset
		_, err := k.useTiming(&t)
		return err
	})
}
