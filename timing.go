package ha

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

type (
	// Timing holds the durations that determine how fast a failover is.
	Timing = api.Timing
	// ClusterTiming is the timing that all nodes of the cluster use.
	ClusterTiming = api.ClusterTiming
)

// Timing returns the timing of the cluster as far as this node knows it.
func (n *Node) Timing() ClusterTiming {
	t, there, adopted := n.core.Timing.Committed()
	if latest := n.core.Timing.Latest(); !there || latest.Automatic {
		t = latest
	}
	all := ClusterTiming{Timing: timing(t.CheckTimeout, t.CheckInterval, t.ElectionTimeout), Adopted: there && adopted,
		Automatic: t.Automatic}
	if there || t.Automatic {
		all.Set = (*api.Mark)(&t.Mark)
	}
	if kept := n.core.Timing.PrimaryTimeout(); t.Gentle && kept != t.CheckTimeout {
		all.PrimaryTimeoutMS = kept.Milliseconds()
	}
	return all
}

func timing(timeout, interval, election time.Duration) Timing {
	return Timing{HealthCheckTimeoutMS: timeout.Milliseconds(), HealthCheckIntervalMS: interval.Milliseconds(),
		ElectionTimeoutMS: election.Milliseconds()}
}

// SetTiming pins the timing of the cluster, until AutoTiming. A quorum commits the change. Then the nodes
// adopt it one after the other, and the primary hands over once. The settings of the nodes
// count no longer. An interval or an election timeout of 0 is derived from the health check
// timeout. The error is a *fsm.RefusedError if round trips or missing voters rule the timing out.
func (n *Node) SetTiming(ctx context.Context, t Timing, reason string) error {
	wanted, err := n.completeTiming(ctx, t, reason)
	if err != nil {
		return err
	}
	return n.core.Timing.Set(ctx, wanted)
}

// ResetTiming pins a timing, which all nodes that answer use at once. It needs no quorum, and is the way back from a
// timing with which no leader lasts. Writes wait for the election that follows, and then the nodes commit the
// timing. The lease of an earlier primary keeps its length, and its successor waits for it.
//
// Beside a working primary it does what SetTiming does, and writes go on.
func (n *Node) ResetTiming(ctx context.Context, t Timing, reason string) (api.TimingReset, error) {
	wanted, err := n.completeTiming(ctx, t, reason)
	if err != nil {
		return api.TimingReset{}, err
	}
	return n.resetTiming(ctx, wanted)
}

// AutoTiming lets the cluster choose its timeout from now on, as a new cluster without settings does. It begins with
// the timeout that the round trips, disks and delays need now. If that is another one, the nodes adopt it as with
// ResetTiming, so it needs no primary.
func (n *Node) AutoTiming(ctx context.Context, reason string) (api.TimingReset, error) {
	return n.resetTiming(ctx, n.core.Timing.Freed(n.mark(ctx, reason)))
}

func (n *Node) resetTiming(ctx context.Context, wanted fsm.Timing) (api.TimingReset, error) {
	reset := api.TimingReset{Timing: timing(wanted.CheckTimeout, wanted.CheckInterval, wanted.ElectionTimeout),
		Missed: []protocol.NodeID{}, Gradual: n.setInsteadOfReset(ctx, wanted)}
	if reset.Gradual {
		return reset, nil
	}
	missed, err := n.core.Timing.Reset(ctx, wanted)
	reset.Missed = append(reset.Missed, missed...)
	return reset, err
}

// setInsteadOfReset commits a timing if there is a primary, and reports whether it has. It does not while an earlier
// change has not reached this node, so a second reset is a real one if no primary lasts for the first.
func (n *Node) setInsteadOfReset(ctx context.Context, wanted fsm.Timing) bool {
	if committed, _, adopted := n.core.Timing.Committed(); !adopted && !committed.Gentle {
		return false
	}
	limit := 2 * n.core.Timing.Distance().Answer()
	if deadline, has := ctx.Deadline(); has {
		limit = min(limit, time.Until(deadline)/3)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return n.primaryLasts(ctx) && n.core.Timing.Set(ctx, wanted) == nil
}

// primaryLasts reports whether the primary of the epoch that this node knows still leads. A node that has just
// restarted Raft has to hear from it first.
func (n *Node) primaryLasts(ctx context.Context) bool {
	look := time.NewTicker(pace.PollBusy)
	defer look.Stop()
	for epoch := n.core.Driver.Status().Epoch; ; {
		leader, _ := n.core.Consensus.Leader()
		status := n.core.Driver.Status()
		if status.Epoch != epoch {
			return false
		}
		if leader != protocol.NoNode && status.Primary == leader {
			return true
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return false
		}
	}
}

// completeTiming derives what t leaves out, and validates the result.
func (n *Node) completeTiming(ctx context.Context, t Timing, reason string) (none fsm.Timing, _ error) {
	for _, ms := range []int64{t.HealthCheckTimeoutMS, t.HealthCheckIntervalMS, t.ElectionTimeoutMS} {
		if t.HealthCheckTimeoutMS == 0 || ms < 0 || ms > MaxElectionTimeout.Milliseconds() {
			return none, &fsm.RefusedError{Reason: fmt.Sprintf("a timeout of %d ms: want a positive one of at most %v", ms,
				MaxElectionTimeout)}
		}
	}
	derived := func(ms int64, byDefault time.Duration) time.Duration {
		if ms != 0 {
			return time.Duration(ms) * time.Millisecond
		}
		// the same ratio as in ProfileDefault
		return time.Duration(t.HealthCheckTimeoutMS) * byDefault / DefaultHealthCheckTimeout * time.Millisecond
	}
	c := Config{
		HealthCheckTimeout:  derived(t.HealthCheckTimeoutMS, DefaultHealthCheckTimeout),
		HealthCheckInterval: derived(t.HealthCheckIntervalMS, DefaultHealthCheckInterval),
		ElectionTimeout:     derived(t.ElectionTimeoutMS, DefaultElectionTimeout),
	}
	var faults []string
	names := strings.NewReplacer("HealthCheck", "health check ", "Election", "election ")
	c.validateTimes(func(field, format string, args ...any) {
		faults = append(faults, strings.ToLower(names.Replace(field))+": "+fmt.Sprintf(format, args...))
	})
	if len(faults) > 0 {
		return none, &fsm.RefusedError{Reason: strings.Join(faults, "; ")}
	}
	return fsm.Timing{CheckInterval: c.HealthCheckInterval, CheckTimeout: c.HealthCheckTimeout,
		ElectionTimeout: c.ElectionTimeout, Mark: n.mark(ctx, reason)}, nil
}
