package pace

import (
	"maps"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const ms = time.Millisecond

func TestMeterFollowsQueuesAndNotPauses(t *testing.T) {
	var m Meter
	for _, step := range []struct {
		what       string
		took       []time.Duration
		trip, path time.Duration
	}{
		{"a dial", []time.Duration{80 * ms}, 80 * ms, 80 * ms},
		{"an open connection", []time.Duration{20 * ms}, 20 * ms, 20 * ms},
		{"a quiet link", []time.Duration{20 * ms, 20 * ms, 20 * ms, 20 * ms, 20 * ms, 20 * ms, 20 * ms}, 20 * ms, 20 * ms},
		{"one pause", []time.Duration{900 * ms, 20 * ms}, 20 * ms, 20 * ms},
		{"a queue", []time.Duration{320 * ms}, 320 * ms, 20 * ms},
		{"a longer way", []time.Duration{90 * ms, 90 * ms, 90 * ms, 90 * ms, 90 * ms, 90 * ms, 90 * ms}, 90 * ms, 90 * ms},
		{"a peer that crawls", []time.Duration{time.Minute, time.Minute}, longestTrip, 90 * ms},
	} {
		for _, took := range step.took {
			m.Observe(2, took)
		}
		if trip, path := m.Trip(2), m.Paths()[2]; trip != step.trip || path != step.path {
			t.Errorf("after %s: trip %v and path %v, want %v and %v", step.what, trip, path, step.trip, step.path)
		}
	}
}

func TestTripsNameTheFarthestPeer(t *testing.T) {
	var m Meter
	m.Observe(2, 30*ms)
	m.Observe(3, 70*ms)
	m.Observe(4, 150*ms)
	trips := Trips(m.Trip)
	if trips.To(2, 3) != Distance(70*ms) || trips.To() != Distance(150*ms) || trips.To(5) != Near ||
		Trips(nil).To() != Near {
		t.Errorf("to two peers %v, to all %v, to an unknown one %v", trips.To(2, 3), trips.To(), trips.To(5))
	}
	m.Keep([]protocol.NodeID{2, 5})
	if !maps.Equal(m.Paths(), map[protocol.NodeID]time.Duration{2: 30 * ms}) || trips.To() != Distance(30*ms) {
		t.Errorf("peers that have left still count: %v", m.Paths())
	}
}

func TestOnlySteadyRoundTripsAreFirm(t *testing.T) {
	for what, c := range map[string]struct {
		took []time.Duration
		firm time.Duration
	}{
		"one answer":       {[]time.Duration{150}, 0},
		"distance":         {[]time.Duration{150, 151, 150, 152, 151, 150, 151, 153}, 146},
		"two lost packets": {[]time.Duration{70, 340, 70, 70, 610, 70, 70, 70}, 70},
		"a queue":          {[]time.Duration{170, 190, 210, 230, 250, 270, 290, 310}, 0},
		"a busy machine":   {[]time.Duration{8, 40, 12, 25, 9, 60, 16, 20}, 0},
	} {
		var m Meter
		for _, took := range c.took {
			m.Observe(2, took*ms)
		}
		if got, known := m.Firm()[2]; got != c.firm*ms || !known {
			t.Errorf("%s: %v is firm, want %v", what, got, c.firm*ms)
		}
	}
}

func TestSilentPeerKeepsItsPathAndNotItsQueue(t *testing.T) {
	var m Meter
	for _, took := range []time.Duration{20 * ms, 900 * ms, 900 * ms} {
		m.Observe(2, took)
	}
	m.Settle(2)
	m.Settle(3)
	if m.Trip(2) != 20*ms || m.Firm()[2] != 20*ms || len(m.Paths()) != 1 {
		t.Errorf("trip %v, firm %v, paths %v", m.Trip(2), m.Firm(), m.Paths())
	}
}

func TestGuessCountsOnlyForWaitsBeforeAnAnswer(t *testing.T) {
	var m Meter
	m.Guess(2, 300*ms)
	m.Guess(3, 400*ms)
	m.Keep([]protocol.NodeID{2})
	if m.Trip(2) != 300*ms || m.Trip(protocol.NoNode) != 300*ms || len(m.Paths()) > 0 {
		t.Errorf("before an answer: trip %v, the longest %v, paths %v", m.Trip(2), m.Trip(protocol.NoNode), m.Paths())
	}
	if m.Observe(2, 20*ms); m.Trip(2) != 20*ms {
		t.Errorf("after an answer: trip %v", m.Trip(2))
	}
}
