package ha

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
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
	committed, there, adopted := n.core.Timing.Committed()
	if !there {
		own := n.core.Timing.Settings()
		return ClusterTiming{Timing: timing(own.CheckTimeout, own.CheckInterval, own.ElectionTimeout)}
	}
	return ClusterTiming{Timing: timing(committed.CheckTimeout, committed.CheckInterval, committed.ElectionTimeout),
		Set: (*api.Mark)(&committed.Mark), Adopted: adopted}
}

func timing(timeout, interval, election time.Duration) Timing {
	return Timing{HealthCheckTimeoutMS: timeout.Milliseconds(), HealthCheckIntervalMS: interval.Milliseconds(),
		ElectionTimeoutMS: election.Milliseconds()}
}

// SetTiming changes the timing of the cluster. A quorum commits the change. Then the nodes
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

// ResetTiming makes all nodes that answer use a timing at once. It needs no quorum, and is the way back from a
// timing with which no leader lasts. Writes wait for the election that follows, and then the nodes commit the
// timing. The lease of an earlier primary keeps its length, and its successor waits for it.
//
// Beside a working primary it does what SetTiming does, and writes go on.
func (n *Node) ResetTiming(ctx context.Context, t Timing, reason string) (api.TimingReset, error) {
	wanted, err := n.completeTiming(ctx, t, reason)
	if err != nil {
		return api.TimingReset{}, err
	}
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
	if _, _, adopted := n.core.Timing.Committed(); !adopted {
		return false
	}
	limit := 2 * pace.Near.Answer()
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

// unfitTiming returns the way back if a quorum runs without a primary, and the timeout is the likely cause.
// needed is what the other warnings advise.
func unfitTiming(s Status, nodes []NodeInfo, timeout, needed time.Duration) string {
	slowest := time.Duration(s.FsyncUS) * time.Microsecond
	for _, n := range nodes {
		if n.Voter && n.Alive {
			slowest = max(slowest, time.Duration(n.RTTUS)*time.Microsecond)
		}
	}
	const begin = "the timing may prevent a primary: "
	advised := min(max(plan.Advised(slowest), needed, time.Second), plan.MaxUnattended)
	switch {
	case s.Primary != protocol.NoNode && s.Leader != protocol.NoNode || s.Quorum.Reachable < s.Quorum.Needed:
	case timeout < plan.TripsPerTimeout*slowest:
		return fmt.Sprintf(begin+"a round trip or a write takes %v, and the health check timeout is %v: "+
			"run `aiondb-ha timing reset %v`", slowest.Round(time.Millisecond), timeout, advised)
	case timeout > plan.MaxUnattended && s.Leader == protocol.NoNode:
		return fmt.Sprintf(begin+"an election waits for %v or longer: run `aiondb-ha timing reset %v`", timeout, advised)
	}
	return ""
}

// timingWarnings compares the timing of the cluster with that of this node and its settings.
func (n *Node) timingWarnings() (warnings []string) {
	committed, there, adopted := n.core.Timing.Committed()
	if !there {
		return nil
	}
	if now := n.core.Timing.Settings(); !adopted && now.CheckTimeout != committed.CheckTimeout {
		warnings = append(warnings, fmt.Sprintf("this node still uses a health check timeout of %v instead of %v: "+
			"the primary changes one node after the other", now.CheckTimeout, committed.CheckTimeout))
	}
	if differs := settingsDiffer(n.config, committed); differs != "" && n.timed {
		warnings = append(warnings, differs)
	}
	return warnings
}

// settingsDiffer returns a warning if the settings of a node are not the timing of the cluster.
func settingsDiffer(c Config, cluster fsm.Timing) string {
	if c.HealthCheckTimeout == cluster.CheckTimeout && c.ElectionTimeout == cluster.ElectionTimeout {
		return ""
	}
	return fmt.Sprintf("the settings of this node have a health check timeout of %v and an election timeout of %v, but "+
		"the cluster uses %v and %v: the settings count only when a cluster begins, so remove them; to change the "+
		"cluster, use `aiondb-ha timing set`",
		c.HealthCheckTimeout, c.ElectionTimeout, cluster.CheckTimeout, cluster.ElectionTimeout)
}
