package localcluster

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestInterruption(t *testing.T) {
	for _, tt := range []struct {
		name string
		acks []Op
		old  protocol.Epoch
		gap  time.Duration
		ok   bool
	}{
		{"nothing", nil, 1, 0, false},
		{"not yet", []Op{ack("a", 1, 10*ms)}, 1, 0, false},
		{"plain", []Op{ack("a", 1, 10*ms), ack("b", 2, 110*ms), ack("c", 2, 120*ms)}, 1, 100 * ms, true},
		{"an answer after the kill", []Op{ack("a", 1, 10*ms), ack("b", 1, 14*ms), ack("c", 2, 110*ms)}, 1, 96 * ms, true},
		{"recorded out of order", []Op{ack("c", 2, 120*ms), ack("b", 2, 110*ms), ack("z", 1, 30*ms), ack("a", 1, 10*ms)}, 1,
			80 * ms, true},
		{"two epochs later", []Op{ack("a", 1, 10*ms), ack("b", 4, 60*ms)}, 1, 50 * ms, true},
		{"the second failover", []Op{ack("a", 1, 10*ms), ack("b", 2, 60*ms), ack("c", 3, 90*ms)}, 2, 30 * ms, true},
	} {
		gap, first, ok := Interruption(tt.acks, tt.old)
		if ok != tt.ok || (ok && (gap != tt.gap || first.Epoch <= tt.old)) {
			t.Errorf("%s: %v, %+v, %v; want %v, %v", tt.name, gap, first, ok, tt.gap, tt.ok)
		}
	}
}

func TestLongestGap(t *testing.T) {
	acks := Acks([]Op{ack("c", 1, 90*ms), ack("a", 1, 10*ms), ack("b", 1, 40*ms), ack("z", 1, 500*ms)})
	for _, tt := range []struct {
		during []Interval
		want   Interval
	}{
		{[]Interval{{10 * ms, 90 * ms}}, Interval{40 * ms, 90 * ms}},
		{[]Interval{{10 * ms, 40 * ms}}, Interval{10 * ms, 40 * ms}},
		{[]Interval{{0, 100 * ms}}, Interval{40 * ms, 90 * ms}},
		{[]Interval{{0, 250 * ms}}, Interval{90 * ms, 250 * ms}},
		{[]Interval{{41 * ms, 42 * ms}}, Interval{41 * ms, 42 * ms}},
		{[]Interval{{0, 60 * ms}, {80 * ms, 110 * ms}}, Interval{10 * ms, 40 * ms}},
		{nil, Interval{}},
	} {
		if got := LongestGap(acks, tt.during...); got != tt.want {
			t.Errorf("%v: %v, want %v", tt.during, got, tt.want)
		}
	}
}

func TestLatency(t *testing.T) {
	if got := Latency(nil, 0.5); got != 0 {
		t.Error(got)
	}
	ops := []Op{{Start: 0, End: 9 * ms}, {Start: 0, End: 1 * ms}, {Start: 1 * ms, End: 3 * ms}}
	if got := Latency(ops, 0.5); got != 2*ms {
		t.Error(got)
	}
	if got := Latency(ops, 1); got != 9*ms {
		t.Error(got)
	}
}
