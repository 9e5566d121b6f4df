package pace

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// samples is how many round trips to a peer are kept. A node asks each peer twice a second.
	samples = 8
	// longestTrip bounds what a wait takes for a round trip, because a longer wait lets a longer one be measured.
	longestTrip = PatienceShort
	// spreadsOfDoubt is how often Firm takes the spread of the round trips off the shortest.
	spreadsOfDoubt = 4
)

// Trips returns the round trip that a wait for a peer has to allow for, and for NoNode that of the farthest peer. With
// nil, all peers are Near.
type Trips func(protocol.NodeID) time.Duration

// To returns the distance of the farthest of some peers. Without arguments it returns that of the farthest of all.
func (t Trips) To(peers ...protocol.NodeID) Distance {
	switch {
	case t == nil:
		return Near
	case len(peers) == 0:
		return Distance(t(protocol.NoNode))
	}
	var longest time.Duration
	for _, id := range peers {
		longest = max(longest, t(id))
	}
	return Distance(longest)
}

// Meter keeps the recent round trips from a node to its peers. The zero value is ready, and safe for concurrent use.
type Meter struct {
	mu     sync.Mutex
	recent map[protocol.NodeID][]time.Duration // the oldest first
	guess  map[protocol.NodeID]time.Duration   // see Guess
}

// Guess notes the time of a handshake with a peer. Trip returns it until that peer has answered, so that the first
// call can succeed at any distance. Paths ignores it, because a handshake on a busy machine is slow too.
func (m *Meter) Guess(peer protocol.NodeID, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.guess == nil {
		m.guess = map[protocol.NodeID]time.Duration{}
	}
	m.guess[peer] = took
}

// Observe notes how long a peer has taken to answer from memory.
func (m *Meter) Observe(peer protocol.NodeID, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recent == nil {
		m.recent = map[protocol.NodeID][]time.Duration{}
	}
	delete(m.guess, peer)
	kept := m.recent[peer]
	m.recent[peer] = append(kept[max(len(kept)-samples+1, 0):], took)
}

// Keep forgets the peers that are not among the given ones.
func (m *Meter) Keep(peers []protocol.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.recent {
		if !slices.Contains(peers, id) {
			delete(m.recent, id)
		}
	}
	maps.DeleteFunc(m.guess, func(id protocol.NodeID, _ time.Duration) bool { return !slices.Contains(peers, id) })
}

// Settle keeps only the shortest round trip to a peer that has been silent for long. The queues of its last moments
// would otherwise lengthen waits until it returns.
func (m *Meter) Settle(peer protocol.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if recent := m.recent[peer]; recent != nil {
		m.recent[peer] = slices.Repeat([]time.Duration{slices.Min(recent)}, min(len(recent), 2))
	}
}

// Trip is a Trips. It returns the second longest recent round trip, which includes a queue, but not a single dial or
// pause. It returns 0 for a peer that has never answered, and keeps its value for one that has fallen silent.
func (m *Meter) Trip(peer protocol.NodeID) (trip time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, recent := range m.recent {
		if id == peer || peer == protocol.NoNode {
			trip = max(trip, slices.Sorted(slices.Values(recent))[max(len(recent)-2, 0)])
		}
	}
	for id, took := range m.guess {
		if (id == peer || peer == protocol.NoNode) && m.recent[id] == nil {
			trip = max(trip, took)
		}
	}
	return min(trip, longestTrip)
}

// Utmost returns the distance for the questions that measure. It also believes the last round trip and a later
// handshake, because after a leap no answer would come within the waits that follow from Trip.
func (m *Meter) Utmost(peer protocol.NodeID) Distance {
	trip := m.Trip(peer)
	m.mu.Lock()
	defer m.mu.Unlock()
	if recent := m.recent[peer]; recent != nil {
		trip = max(trip, recent[len(recent)-1], m.guess[peer])
	}
	return Distance(min(trip, longestTrip))
}

// Paths returns the shortest recent round trip to each peer that has answered. Decisions and people go by that.
func (m *Meter) Paths() map[protocol.NodeID]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	paths := make(map[protocol.NodeID]time.Duration, len(m.recent))
	for id, recent := range m.recent {
		paths[id] = slices.Min(recent)
	}
	return paths
}

// Firm returns the part of each of the Paths that is surely distance. Distance is steady, and the delay of a queue or
// a busy machine varies. So it is less where the median lies above the shortest round trip, and 0 after one answer.
func (m *Meter) Firm() map[protocol.NodeID]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	firm := make(map[protocol.NodeID]time.Duration, len(m.recent))
	for id, recent := range m.recent {
		if firm[id] = 0; len(recent) > 1 {
			sorted := slices.Sorted(slices.Values(recent))
			firm[id] = max(sorted[0]-spreadsOfDoubt*(sorted[len(sorted)/2]-sorted[0]), 0)
		}
	}
	return firm
}

// Path is a Trips for the round trips of Paths.
func (m *Meter) Path(peer protocol.NodeID) (path time.Duration) {
	for id, shortest := range m.Paths() {
		if id == peer || peer == protocol.NoNode {
			path = max(path, shortest)
		}
	}
	return path
}
