package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Shortest is the timeout of a cluster that needs no longer one.
const Shortest = 5 * pace.Tick

// ladder has the timeouts that a cluster chooses from. They are few, so that changes are rare.
var ladder = []time.Duration{Shortest, 2 * Shortest, 3 * Shortest, 4 * Shortest, 6 * Shortest, 8 * Shortest,
	12 * Shortest, MaxUnattended}

const (
	// chosenTrips is how many round trips fit into a chosen timeout. The first heartbeat of a new leader may need a new
	// connection, which takes five.
	chosenTrips = 2 * TripsPerTimeout
	// WritesPerTimeout is how many slow writes must fit into the timeout. A vote waits for that many.
	WritesPerTimeout = 5
	// loneDisk is the longest timeout that the disk of a single node calls for. The others can elect without that node.
	loneDisk = 4 * Shortest
	// delaysPerTimeout is how many recurring delays of heartbeats fit into it. A lease lapses at 0.59 of the timeout.
	delaysPerTimeout = 4
	// busyDelay is the usual delay, beyond the round trip, that marks a machine without a free core. The rare pauses of
	// such a machine are ten times as long, and too rare to be measured before they cost an election.
	busyDelay = 30 * time.Millisecond
)

// Cause is what determines the timeout that a cluster needs.
type Cause string

// The causes. Each is a format for the measured time.
const (
	ByRoundTrip Cause = "a round trip that a majority depends on takes %v"
	ByDisk      Cause = "durable writes keep taking %v"
	ByDelays    Cause = "heartbeats are often %v late"
	ByStalls    Cause = "all links keep stalling for %v"
	ByLoad      Cause = "busy machines or links keep delaying heartbeats by %v"
	ByPriority  Cause = "without a raised CPU priority, a burst of sessions can delay a node by %v"
)

// Need is the health check timeout that a measurement calls for. The zero value needs none.
type Need struct {
	Timeout  time.Duration
	Cause    Cause
	Measured time.Duration
}

func tripNeed(trip time.Duration) Need { return Need{chosenTrips * trip, ByRoundTrip, trip} }

// burstDelay is how long a node without a raised priority can wait for a core when 16 busy sessions a core begin.
const burstDelay = 300 * time.Millisecond

// WithLowCPUPriority returns the need of a new cluster of such nodes. Their first delay can cost the primary, long
// before delays count as recurring. So they begin with a longer timeout, which a calm day lowers.
func (n Need) WithLowCPUPriority() Need {
	return n.or(Need{stallsPerTimeout * burstDelay, ByPriority, burstDelay})
}

func (n Need) or(other Need) Need {
	if other.Timeout > n.Timeout {
		return other
	}
	return n
}

// Exceeds reports whether a timeout is too short. A quarter of a need is margin, so a measurement that wavers at a
// step of the ladder changes nothing.
func (n Need) Exceeds(timeout time.Duration) bool { return 3*n.Timeout > 4*timeout }

// Step returns the shortest timeout of the ladder that meets the need, or the longest.
func (n Need) Step() time.Duration {
	i, _ := slices.BinarySearch(ladder, n.Timeout)
	return ladder[min(i, len(ladder)-1)]
}

// From returns the timeout that a cluster with another one changes to. It is never shorter.
func (n Need) From(timeout time.Duration) time.Duration {
	if n.Exceeds(timeout) {
		return max(timeout, n.Step())
	}
	return timeout
}

// String returns the reason for people.
func (n Need) String() string {
	if n.Cause == "" {
		return "nothing that was measured needs more"
	}
	return fmt.Sprintf(string(n.Cause), n.Measured.Round(time.Millisecond))
}

// Reason returns why a timeout was chosen for the need.
func (n Need) Reason(chosen time.Duration) string {
	if chosen <= Shortest {
		return Need{}.String()
	}
	return n.String()
}

// Strain is what a node has measured besides round trips, over the last minute. Nodes report it to each other.
type Strain struct {
	Disk time.Duration `json:"disk,omitempty"` // the usual slow write
	Late time.Duration `json:"late,omitempty"` // the recurring delay of its heartbeats as a leader
	Busy time.Duration `json:"busy,omitempty"` // their usual delay beyond the round trip
	// Stall is how long it has just had to wait for a majority; see Measurements.Stall.
	Stall time.Duration `json:"stall,omitempty"`
}

// delays returns the need that follows from late heartbeats.
func (s Strain) delays() (n Need) {
	if s.Busy >= busyDelay {
		n = Need{2 * Shortest, ByLoad, s.Busy}
	}
	return n.or(Need{delaysPerTimeout * s.Late, ByDelays, s.Late})
}

// Measurements is what a node knows about the voters. Only those that report count, so an outage adds no need.
type Measurements struct {
	Local     protocol.NodeID
	Voters    []protocol.NodeID // with the nodes that are about to get a vote
	Witnesses []protocol.NodeID
	Strains   map[protocol.NodeID]Strain // of this node, and of each other that has just reported
	Distances Distances
}

// heard returns the voters that have just reported.
func (m Measurements) heard() []protocol.NodeID {
	return only(m.Voters, func(id protocol.NodeID) bool { _, is := m.Strains[id]; return is })
}

// Complete reports whether all voters have just reported.
func (m Measurements) Complete() bool { return len(m.heard()) == len(m.Voters) }

// quorate reports whether a majority has.
func (m Measurements) quorate() bool { return len(m.heard()) >= majority(m.Voters) }

// covered returns how many voters the timeout has to suit: a majority, and a spare one while none is missing.
func (m Measurements) covered() int {
	if m.Complete() {
		return min(majority(m.Voters)+1, len(m.Voters))
	}
	return majority(m.Voters)
}

// nth returns the nth smallest value of some nodes, counted from 1. It is 0 if there is none.
func nth(n int, nodes []protocol.NodeID, value func(protocol.NodeID) time.Duration) time.Duration {
	if n < 1 || n > len(nodes) {
		return 0
	}
	values := make([]time.Duration, len(nodes))
	for i, id := range nodes {
		values[i] = value(id)
	}
	slices.Sort(values)
	return values[n-1]
}

// reach returns the round trip within which a leader hears from a majority, if only some nodes run.
func (m Measurements) reach(leader protocol.NodeID, running []protocol.NodeID) time.Duration {
	return nth(majority(m.Voters)-1, without(running, leader), func(id protocol.NodeID) time.Duration {
		trip, _ := m.Distances.Between(leader, id)
		return trip
	})
}

// TooFar reports whether this node, as primary with a timeout, is too far from a majority to keep its lease.
func (m Measurements) TooFar(timeout time.Duration) bool {
	return timeout < TripsPerTimeout*m.reach(m.Local, m.heard())
}

// bestReach returns the shortest reach of the running nodes that can be primary, 0 if there is none.
func (m Measurements) bestReach(running []protocol.NodeID) time.Duration {
	return nth(1, without(running, m.Witnesses...), func(id protocol.NodeID) time.Duration { return m.reach(id, running) })
}

// Trips returns the need that follows from the round trips. While no voter is missing, it allows for the loss of any
// one. So two near nodes and a far one need the far round trip, and four near nodes do not.
func (m Measurements) Trips() Need {
	heard := m.heard()
	trip := m.bestReach(heard)
	if m.Complete() {
		for _, lost := range heard {
			trip = max(trip, m.bestReach(without(heard, lost)))
		}
	}
	return tripNeed(trip)
}

func (m Measurements) write(id protocol.NodeID) time.Duration { return m.Strains[id].Disk }

// disks returns the need that follows from slow writes, and the node whose disk has that need if no other disk does.
func (m Measurements) disks() (need Need, lone protocol.NodeID) {
	heard := m.heard()
	write := nth(m.covered(), heard, m.write)
	need = Need{WritesPerTimeout * write, ByDisk, write}
	if slow := only(heard, func(id protocol.NodeID) bool { return m.write(id) >= write }); len(slow) == 1 {
		lone = slow[0]
	}
	return need, lone
}

// Need returns the timeout that the cluster needs now, while it has a primary.
func (m Measurements) Need() Need {
	heard := m.heard()
	need, _ := m.disks()
	need.Timeout = min(need.Timeout, max(loneDisk, WritesPerTimeout*nth(len(heard)-1, heard, m.write)))
	need = m.Trips().or(need)
	for _, id := range heard {
		need = need.or(m.Strains[id].delays())
	}
	return need
}
