package attach

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/hashicorp/go-hclog"
)

const (
	// DefaultLease holds without a gap while a commit takes less than about 0.8 s. It will not change, because servers
	// of different versions must agree on it.
	DefaultLease = 2 * time.Second

	// The range of a lease. A value outside it is most likely a number with the wrong unit.
	shortestLease, longestLease = 10 * time.Millisecond, time.Hour
)

// Config holds the settings of Start. The zero value gives a guard and a token, without a job.
type Config struct {
	// Job runs on the leader, after the FSM has applied all entries of earlier leaders. It may begin before Start
	// returns. It has the contract of ha.WhileLeading:
	//
	// ctx ends with the lease, and so before the job of another server begins. Ask ctx itself before each step, because
	// after a freeze a derived context ends a moment later. token is higher than that of every earlier call in the
	// cluster. Send it with each write, and let the receiver refuse one below the highest that it has seen.
	//
	// If Job returns after ctx has ended, its result is ignored. If it returns nil earlier, the next call follows
	// the next election or attempt at a transfer, so record finished work. If it returns an error earlier, the
	// leadership is transferred. A panic is not recovered.
	Job func(ctx context.Context, token uint64) error

	// Lease is how long a leader may act after it has submitted a barrier, from 10 ms to an hour. 0: DefaultLease.
	Lease time.Duration
	// MaxLease is the longest Lease that any server of the cluster uses. A new leader waits for it. 0: Lease.
	//
	// To change the lease, set MaxLease to the longer of the two on all servers, and only then change Lease. When all
	// servers have the new Lease, MaxLease can go.
	MaxLease time.Duration

	// DrainTimeout is how long Switchover and Close wait for Job to return. 0: failover.DefaultDrainTimeout.
	DrainTimeout time.Duration
	// Logger gets the errors of Job, and the news of a lease that has expired. nil: hclog.Default.
	Logger hclog.Logger
}

// withDefaults returns c with the defaults in place of zero values, or what is wrong with it.
func (c Config) withDefaults() (Config, error) {
	c.Lease = cmp.Or(c.Lease, DefaultLease)
	c.MaxLease = cmp.Or(c.MaxLease, c.Lease)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, failover.DefaultDrainTimeout)
	if c.Logger == nil {
		c.Logger = hclog.Default().Named("attach")
	}
	if c.Job == nil {
		c.Job = func(context.Context, uint64) error { return nil }
	}
	switch {
	case c.Lease < shortestLease || c.Lease > longestLease:
		return c, fmt.Errorf("attach: Lease is %v: want %v to %v, or 0 for %v",
			c.Lease, shortestLease, longestLease, DefaultLease)
	case c.MaxLease < c.Lease || c.MaxLease > longestLease:
		return c, fmt.Errorf("attach: MaxLease is %v: want at least the Lease of %v, and at most %v",
			c.MaxLease, c.Lease, longestLease)
	case c.DrainTimeout < 0:
		return c, fmt.Errorf("attach: DrainTimeout is %v: want no negative duration", c.DrainTimeout)
	}
	return c, nil
}
