package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestStallIsAWaitForAMajority(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct{ two, three, want time.Duration }{
		"both are late":     {450, 600, 450},
		"one is late":       {450, 101, 0},
		"their round trips": {100, 200, 0},
		"an outage":         {9000, 9000, 0},
	} {
		waits := map[protocol.NodeID]time.Duration{2: c.two * ms, 3: c.three * ms}
		if got := onALine(0, 50, 100).Stall(waits); got != c.want*ms {
			t.Errorf("%s: %v, want %v", name, got, c.want*ms)
		}
	}
}

func TestOnlyRecurringStallsOfAllVotersRaiseTheTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		every    int64
		stalled  func(round int64) ids
		arriving ids
		want     []time.Duration
	}{
		"often":         {7, func(int64) ids { return ids{1, 2, 3} }, nil, []time.Duration{time.Second}},
		"now and then":  {200, func(int64) ids { return ids{1, 2, 3} }, nil, []time.Duration{time.Second}},
		"rarely":        {400, func(int64) ids { return ids{1, 2, 3} }, nil, nil},
		"during a copy": {7, func(int64) ids { return ids{1, 2, 3} }, ids{3}, nil},
		"nodes in turn": {7, func(round int64) ids { return without(ids{1, 2, 3}, protocol.NodeID(1+round%3)) }, nil, nil},
	} {
		var chooser Chooser
		var got []time.Duration
		timeout := Shortest
		for second := range int64(1500) {
			m := onALine(0, 1, 2)
			if second%c.every < 3 {
				m.with(Strain{Stall: 450 * time.Millisecond}, c.stalled(second/c.every)...)
			}
			choice := chooser.Next(Situation{Measurements: m, Now: time.Unix(second, 0), Primary: 1, Epoch: 1,
				Timeout: timeout, Own: timeout, Arriving: c.arriving})
			if choice.Do != "" {
				timeout, got = choice.Timeout, append(got, choice.Timeout)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the cluster chooses %v, want %v", name, got, c.want)
		}
	}
}
