package failover

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// times are the times of a driver that can change while it runs.
type times struct {
	machine.Timing
	stall time.Duration // see Timeouts.Stall
	poll  time.Duration // see DriverConfig.PollInterval
}

// pacer holds the times of a driver, and adds the distance to those that wait for other nodes.
type pacer struct {
	atomic.Pointer[times]
	cfg *DriverConfig
}

// waits are the times of a driver at the present distance.
type waits struct {
	machine.Timing
	Timeouts
	trip time.Duration // to the farthest node
}

// far returns the times for a wait for other nodes. Each is the configured one plus some round trips.
func (p *pacer) far() waits {
	distance := pace.Near
	if trips := p.cfg.RoundTrips; trips != nil {
		distance = pace.Trips(trips.Recent).To()
	}
	answer, work := distance.Extend(0), distance.Work()-pace.Near.Work()
	w := waits{p.Load().Timing, p.cfg.Timeouts, time.Duration(distance)}
	w.BallotTimeout += answer
	w.StepDownTimeout += work
	w.Commit += work
	w.Handover += work
	if w.Resign > 0 {
		w.Resign += answer
	}
	if p.cfg.MaxFailoverLag > 0 { // an operator who sets a limit wants the longest log, even that of the farthest node
		w.Grace += w.trip
	}
	return w
}

// maxPollInterval is half of the shortest stall limit. A poll that was planned under long timeouts must come
// before shorter ones count the database as silent.
const maxPollInterval = pace.PatienceBrief / 2

func (d *Driver) pollInterval() time.Duration { return min(d.times.Load().poll, maxPollInterval) }

// nextPoll returns the time until the next poll. No failover waits for the polls of a node that follows a primary, or
// for those of a primary whose position is idle.
func (d *Driver) nextPoll(idle bool) time.Duration {
	interval := d.pollInterval()
	s := d.Status()
	follows := !s.Leading && s.Primary != protocol.NoNode
	if (follows || idle && s.Role == protocol.RolePrimary) && interval < pace.Poll {
		interval = min(interval*(pace.Poll/pace.Tick), pace.Poll)
	}
	return pace.Next(d.cfg.Local, interval)
}

// SetTiming changes the times of a driver. A lease, stall or poll of 0 keeps its value, and
// the other fields of timing have defaults. The lease of the current primary keeps its length,
// because its successor waits for that length. The next promotion commits the new one.
// detail describes the change in the journal.
func (d *Driver) SetTiming(timing machine.Timing, stall, poll time.Duration, detail string) {
	old := d.times.Load()
	timing.Lease = cmp.Or(timing.Lease, old.Lease)
	d.times.Store(&times{timing.WithDefaults(), cmp.Or(stall, old.stall), cmp.Or(poll, old.poll)})
	d.post(machine.TimingChanged{Timing: timing})
	d.record(machine.Event{Name: machine.EventTimingChanged, At: time.Now(), Detail: detail})
}
