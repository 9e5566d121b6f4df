package machine

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// The default times.
const (
	DefaultBallotTimeout   = pace.PatienceBrief
	DefaultGrace           = 25 * time.Millisecond
	DefaultStepDownTimeout = pace.PatienceShort
	DefaultBackoffMin      = 50 * time.Millisecond
	DefaultBackoffMax      = pace.PatienceShort
	DefaultCoolDown        = pace.MemoryShort
	DefaultPassOver        = pace.MemoryShort
)

// Timing holds the times of a failover. Zero values mean the defaults.
type Timing struct {
	BallotTimeout time.Duration // one round of a ballot
	Grace         time.Duration // wait for reachable voters beyond the first quorum of grants
	// wait for leadership to end after it was offered or overtaken; at least twice Raft's election timeout
	StepDownTimeout time.Duration
	BackoffMin      time.Duration // before the first retry; later waits double up to BackoffMax
	BackoffMax      time.Duration
	CoolDown        time.Duration // not eligible after a failed promotion
	PassOver        time.Duration // how long a node that did not take an offer is passed over; at most 10 minutes
	Lease           time.Duration // length of this node's lease as primary; 0: there is no lease
}

// Validate reports every negative time.
func (t Timing) Validate() error {
	var faults []error
	for _, one := range []struct {
		name string
		d    time.Duration
	}{{"BallotTimeout", t.BallotTimeout}, {"Grace", t.Grace}, {"StepDownTimeout", t.StepDownTimeout},
		{"BackoffMin", t.BackoffMin}, {"BackoffMax", t.BackoffMax}, {"CoolDown", t.CoolDown},
		{"PassOver", t.PassOver}, {"Lease", t.Lease}} {
		if one.d < 0 {
			faults = append(faults, fmt.Errorf("Timing.%s is %v: want no negative duration", one.name, one.d))
		}
	}
	return errors.Join(faults...)
}

// WithDefaults returns t with the defaults in place of zero values. Lease has none.
func (t Timing) WithDefaults() Timing {
	t.BallotTimeout = cmp.Or(t.BallotTimeout, DefaultBallotTimeout)
	t.Grace = cmp.Or(t.Grace, DefaultGrace)
	t.StepDownTimeout = cmp.Or(t.StepDownTimeout, DefaultStepDownTimeout)
	t.BackoffMin = cmp.Or(t.BackoffMin, DefaultBackoffMin)
	t.BackoffMax = cmp.Or(t.BackoffMax, max(DefaultBackoffMax, t.BackoffMin))
	t.CoolDown = cmp.Or(t.CoolDown, DefaultCoolDown)
	t.PassOver = cmp.Or(t.PassOver, DefaultPassOver)
	return t
}
