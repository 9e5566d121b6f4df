package succession

import (
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Failure is a way in which a node can fail to lead.
type Failure uint8

// The failures.
const (
	Offer       Failure = iota // it was offered leadership, and has not taken it
	Candidacy                  // it has taken an offer and held a ballot, and has not become primary
	Handover                   // as the target or as the primary, it has made a switchover of Next fail
	Resignation                // it has given up a primacy that could not commit
	Lapse                      // this node has replaced it within priorityDelay of its promotion
)

const (
	// Window is how long a failure counts, except that of a handover and a lapse.
	Window = pace.MemoryLong
	// maxRemembered bounds the failures of one kind and node. The longest back-off needs fewer.
	maxRemembered = 10
)

// Memory is the record of the nodes that have failed. The zero value is empty.
type Memory struct {
	failures map[culprit][]time.Time
	before   streak    // the last other primary, until this node succeeds it
	place    placement // of this node's primacy since then
}

type culprit struct {
	node protocol.NodeID
	kind Failure
}

// Note records a failure.
func (m *Memory) Note(now time.Time, id protocol.NodeID, kind Failure) {
	if m.failures == nil {
		m.failures = map[culprit][]time.Time{}
	}
	all := append(m.recent(now, id, kind), now)
	m.failures[culprit{id, kind}] = all[max(0, len(all)-maxRemembered):]
}

// Stood notes that a node has asked for a ballot. It keeps its turn, because it may only have had to learn which
// node to pass over.
func (m *Memory) Stood(now time.Time, id protocol.NodeID) {
	for _, offered := range m.recent(now, id, Offer) {
		m.Note(offered, id, Candidacy)
	}
	delete(m.failures, culprit{id, Offer})
}

// Replaced forgets the offers, because another node has become primary.
func (m *Memory) Replaced(now time.Time, by protocol.NodeID) {
	m.before, m.place = streak{node: by, since: now}, placement{doubted: true}
	maps.DeleteFunc(m.failures, func(c culprit, _ []time.Time) bool { return c.kind == Offer || c.kind == Candidacy })
}

// HandedOver ends the back-offs of two nodes between which a switchover has succeeded.
func (m *Memory) HandedOver(from, to protocol.NodeID) {
	delete(m.failures, culprit{from, Handover})
	delete(m.failures, culprit{to, Handover})
}

// Offers returns how often a node was lately offered leadership without becoming primary, and when last.
func (m *Memory) Offers(now time.Time, id protocol.NodeID) (count int, last time.Time) {
	all := append(m.recent(now, id, Candidacy), m.recent(now, id, Offer)...)
	return len(all), latest(all)
}

func latest(times []time.Time) time.Time {
	return slices.MaxFunc(append(times, time.Time{}), time.Time.Compare)
}

// recent returns the times of the failures that still count, oldest first.
func (m *Memory) recent(now time.Time, id protocol.NodeID, kind Failure) []time.Time {
	window := Window
	if kind == Handover || kind == Lapse { // its back-off would otherwise shrink before it has reached its limit
		window = maxRemembered * pace.RetryRare.Most
	}
	return slices.DeleteFunc(slices.Clone(m.failures[culprit{id, kind}]),
		func(at time.Time) bool { return now.Sub(at) >= window })
}

// Count returns how often a node has failed lately.
func (m *Memory) Count(now time.Time, id protocol.NodeID, kind Failure) int {
	return len(m.recent(now, id, kind))
}

// Last returns when a node has last failed, zero if not lately.
func (m *Memory) Last(now time.Time, id protocol.NodeID, kind Failure) time.Time {
	return latest(m.recent(now, id, kind))
}

// backsOff reports whether the pause after the last failure of a node still lasts. It doubles with each failure.
func (m *Memory) backsOff(now time.Time, id protocol.NodeID, kind Failure) bool {
	var pause time.Duration
	for range m.Count(now, id, kind) {
		pause = pace.RetryRare.After(pause)
	}
	return now.Sub(m.Last(now, id, kind)) < pause
}
