package plan

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// A delay counts by the number of periods in which it occurs, so one pause or one burst proves nothing.
	period  = pace.Patience
	periods = int(pace.Memory / period)
	// A delay is recurring if a third of the periods have one that is as long, and usual if half of them have.
	recurring, usual = periods / 3, periods / 2
	// longestDelay is where an outage begins with any timeout. Otherwise each raise would let longer pauses count.
	longestDelay = pace.PatienceBrief
)

// series keeps the longest delay of each recent period. The zero value has none.
type series [periods]struct {
	began   time.Time
	longest time.Duration
}

func (s *series) note(now time.Time, delay time.Duration) {
	if now.Sub(s[0].began) >= period {
		copy(s[1:], s[:])
		s[0].began, s[0].longest = now, 0
	}
	s[0].longest = max(s[0].longest, delay)
}

// in returns the longest delay that was reached in so many periods of the last minute.
func (s *series) in(count int, now time.Time) time.Duration { return s.within(pace.Memory, count, now) }

func (s *series) within(age time.Duration, count int, now time.Time) time.Duration {
	var delays [periods]time.Duration
	for i, p := range s {
		if now.Sub(p.began) < age {
			delays[i] = p.longest
		}
	}
	slices.Sort(delays[:])
	return delays[periods-count]
}

// Gauge turns the single delays that a node sees into its Strain. The zero value is ready to use.
type Gauge struct {
	writes series
	beats  map[protocol.NodeID]series // by follower, without the round trip, which may change
}

// Wrote takes the duration of a write. Here and in Beat, a node that arrives does not count: its copy keeps it busy.
func (g *Gauge) Wrote(at Situation, took time.Duration) {
	if !slices.Contains(at.Arriving, at.Local) {
		g.writes.note(at.Now, took)
	}
}

// Beat takes how late a follower has answered a heartbeat of this node. A delay beyond the timeout of the cluster is an
// outage, and no measure of the load.
func (g *Gauge) Beat(at Situation, follower protocol.NodeID, late time.Duration) {
	trip, _ := at.Distances.Between(at.Local, follower)
	if late > min(at.Timeout, trip+longestDelay) || slices.Contains(at.Arriving, follower) {
		return
	}
	if g.beats == nil {
		g.beats = map[protocol.NodeID]series{}
	}
	s := g.beats[follower]
	s.note(at.Now, late-trip)
	g.beats[follower] = s
}

// Strain returns the strain of this node, for the voters that the timeout has to suit.
func (g *Gauge) Strain(now time.Time, m Measurements) Strain { return g.strain(now, m, m.covered()) }

// strain returns the strain if this node needs the answers of so many voters, its own among them.
func (g *Gauge) strain(now time.Time, m Measurements, voters int) Strain {
	followers := without(m.heard(), m.Local)
	late := func(id protocol.NodeID, count int) (excess, trip time.Duration) {
		s := g.beats[id]
		trip, _ = m.Distances.Between(m.Local, id)
		return s.in(count, now), trip
	}
	return Strain{
		Disk: g.writes.in(usual, now),
		Late: nth(voters-1, followers, func(id protocol.NodeID) time.Duration {
			excess, trip := late(id, recurring)
			return excess + min(trip, excess) // a longer round trip is a matter of Trips and of the primary's place
		}),
		Busy: nth(voters-1, followers, func(id protocol.NodeID) time.Duration {
			excess, trip := late(id, usual)
			return max(excess-trip/2, 0) // a long round trip has jitter
		}),
	}
}
