package failover

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/go-hclog"
)

// DriverConfig holds what a Driver needs. All fields are required except
// Health, Readiness, Inspector, Logger, Timing, Timeouts, PollInterval and MaxFailoverLag.
type DriverConfig struct {
	Local    protocol.NodeID
	Raft     Consensus
	Lease    Lease
	Peers    Peers
	Cluster  Cluster
	Database Database
	Floor    *fencing.Floor // opened, and created for a new node
	Guard    *fencing.Guard
	Health   Health // nil: no other node is known to be reachable
	Logger   hclog.Logger
	// Inspector keeps wrong databases out of failovers. nil: every database is trusted.
	Inspector Inspector
	// Readiness tells which nodes could serve soon as primary. nil: all that answer.
	Readiness Readiness
	// RoundTrips tells how far the other nodes are. nil: all are near.
	RoundTrips *RoundTrips

	// Timing holds the times of the machine's decisions. SetTiming changes it, Timeouts.Stall
	// and PollInterval. A Lease of 0 means DefaultLease.
	Timing   machine.Timing
	Timeouts Timeouts
	// PollInterval is the time between two checks of the health of the primary, the
	// database's position and the progress of a switchover's target. 0:
	// DefaultPollInterval.
	PollInterval time.Duration

	// MaxFailoverLag is the highest number of LSNs that a node may be behind the
	// last known position of a primary, as reported by Health, and still become
	// primary. 0: no limit.
	MaxFailoverLag uint64
}

// Timeouts bound the driver's calls. Zero values mean the defaults. The driver adds some round trips to Commit,
// Handover and Resign; see DriverConfig.RoundTrips.
type Timeouts struct {
	// Database bounds one call of the database. Promote has no deadline, but ends if the
	// database does not return its position for that long. 0: DefaultDatabaseTimeout.
	Database time.Duration
	// Stall is how long the database of a primary may not return its position. 0:
	// DefaultStallTimeout.
	Stall  time.Duration
	Commit time.Duration // one commit by Raft; 0: DefaultCommitTimeout
	// Handover bounds each of the two phases of a switchover: until the target has caught
	// up, and from then until it is primary. In a failover, the last candidate gets that
	// long for a snapshot of Raft's log. 0: DefaultHandoverTimeout.
	Handover time.Duration
	// Drain is how long proxies and open transactions may delay a planned end of the sessions. 0:
	// DefaultDrainTimeout.
	Drain time.Duration
	// Resign bounds two phases of Resign: the preparation, and all that follows when writes have
	// stopped. 0: only the context does.
	Resign time.Duration
}

// The defaults of DriverConfig.
const (
	DefaultDatabaseTimeout = pace.Patience
	DefaultStallTimeout    = 2 * pace.PatienceBrief
	DefaultCommitTimeout   = pace.Patience
	DefaultHandoverTimeout = pace.Patience
	DefaultDrainTimeout    = 3 * time.Second
	DefaultPollInterval    = pace.PollBusy
	// DefaultLease suits hashicorp/raft's default timeouts. For others, fencing.LeaseFor returns the best lease. Any
	// length is safe, because a successor waits for it.
	DefaultLease = 880 * time.Millisecond
)

// Validate reports every fault at once.
func (c DriverConfig) Validate() error {
	var faults []error
	require := func(there bool, what string) {
		if !there {
			faults = append(faults, fmt.Errorf("failover: %s is missing", what))
		}
	}
	require(c.Local != protocol.NoNode, "the local node ID")
	require(c.Raft != nil, "Raft")
	require(c.Lease != nil, "Lease")
	require(c.Peers != nil, "Peers")
	require(c.Cluster != nil, "Cluster")
	require(c.Database != nil, "Database")
	require(c.Floor != nil, "Floor")
	require(c.Guard != nil, "Guard")
	if c.Floor != nil && c.Floor.Missing() {
		faults = append(faults, fmt.Errorf("failover: fencing file %s: %w", c.Floor.Path(), fencing.ErrNoFloor))
	}
	if err := c.Timing.Validate(); err != nil {
		faults = append(faults, fmt.Errorf("failover: %w", err))
	}
	if min(c.Timeouts.Database, c.Timeouts.Stall, c.Timeouts.Commit, c.Timeouts.Handover, c.Timeouts.Drain,
		c.Timeouts.Resign, c.PollInterval) < 0 {
		faults = append(faults, fmt.Errorf("failover: timeouts %+v and poll interval %v must not be negative",
			c.Timeouts, c.PollInterval))
	}
	return errors.Join(faults...)
}

// withDefaults returns c with the defaults in place of zero values.
func (c DriverConfig) withDefaults() DriverConfig {
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	if c.Inspector == nil {
		c.Inspector = trusting{c.Database, c.Peers}
	}
	if c.Readiness == nil {
		c.Readiness = alwaysReady{}
	}
	c.Timing = c.Timing.WithDefaults()
	c.Timing.Lease = cmp.Or(c.Timing.Lease, DefaultLease)
	c.Timeouts.Database = cmp.Or(c.Timeouts.Database, DefaultDatabaseTimeout)
	c.Timeouts.Stall = cmp.Or(c.Timeouts.Stall, DefaultStallTimeout)
	c.Timeouts.Commit = cmp.Or(c.Timeouts.Commit, DefaultCommitTimeout)
	c.Timeouts.Handover = cmp.Or(c.Timeouts.Handover, DefaultHandoverTimeout)
	c.Timeouts.Drain = cmp.Or(c.Timeouts.Drain, DefaultDrainTimeout)
	c.PollInterval = cmp.Or(c.PollInterval, DefaultPollInterval)
	return c
}

// rules returns the operators' rules. A node without data adds itself to the witnesses,
// because that may not be committed yet.
func (c *DriverConfig) rules() machine.Rules {
	rules := c.Cluster.Rules()
	if _, is := c.Database.(Witness); is {
		rules = rules.WithWitness(c.Local)
	}
	return rules
}

// condition returns the condition of the database, zero if it reports none.
func (c *DriverConfig) condition() Condition {
	if reporter, reports := c.Database.(ConditionReporter); reports {
		return reporter.Condition()
	}
	return Condition{}
}

func (c *DriverConfig) otherVoters() []protocol.NodeID {
	return slices.DeleteFunc(slices.Clone(c.Raft.Voters()), func(id protocol.NodeID) bool { return id == c.Local })
}
