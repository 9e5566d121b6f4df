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
	if trips.To(2, 3) != Distance(70*ms) || trips.To() != Distance(150*ms) || trips.To(5) != Near || Trips(nil).To() != Near {
		t.Errorf("to two peers %v, to all %v, to an unknown one %v", trips.To(2, 3), trips.To(), trips.To(5))
	}
	m.Keep([]protocol.NodeID{2, 5})
	if !maps.Equal(m.Paths(), map[protocol.NodeID]time.Duration{2: 30 * ms}) || trips.To() != Distance(30*ms) {
		t.Errorf("peers that have left still count: %v", m.Paths())
	}
}
