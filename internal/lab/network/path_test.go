package network

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
)

const ms = time.Millisecond

// arrivals lets packets of these sizes enter a path at time 0, and returns when those that pass arrive.
func arrivals(p *path, sizes ...int) (times []time.Duration) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, size := range sizes {
		p.enter(0, make([]byte, size), random)
	}
	for now, travels := time.Duration(0), true; travels; {
		var wait time.Duration
		wait, travels = p.leave(now, func([]byte) { times = append(times, now) })
		now += wait
	}
	return times
}

func TestPathTimesPackets(t *testing.T) {
	const bytePerMicrosecond = 8e6
	for name, tt := range map[string]struct {
		path  path
		sizes []int
		want  []time.Duration
	}{
		"plain": {path{}, []int{1500, 1500}, []time.Duration{0, 0}},
		"delay": {path{link: layout.Apart(70 * ms)}, []int{1500, 40}, []time.Duration{35 * ms, 35 * ms}},
		"bandwidth": {path{link: layout.Link{Delay: 5 * ms, BitsPerSecond: bytePerMicrosecond, Queue: time.Second}},
			[]int{1000, 2000, 1000}, []time.Duration{6 * ms, 8 * ms, 9 * ms}},
		"full queue": {path{link: layout.Link{BitsPerSecond: bytePerMicrosecond, Queue: 2 * ms}},
			[]int{1000, 1000, 1000, 1000, 40}, []time.Duration{1 * ms, 2 * ms, 3 * ms}},
		"MTU": {path{link: layout.Link{MTU: 1280}}, []int{1281, 1280, 1500}, []time.Duration{0}},
		"cut": {path{cut: true}, []int{40}, nil},
	} {
		if got := arrivals(&tt.path, tt.sizes...); !slices.Equal(got, tt.want) {
			t.Errorf("%s: packets arrive at %v, want %v", name, got, tt.want)
		}
	}
}

func TestPathSavesNoBandwidthWhileIdle(t *testing.T) {
	p := path{link: layout.Link{BitsPerSecond: 8e6}}
	p.enter(time.Minute, make([]byte, 1000), rand.New(rand.NewPCG(1, 2)))
	if wait, _ := p.leave(time.Minute, func([]byte) {}); wait != ms {
		t.Errorf("1000 bytes take %v at 8 Mbit/s", wait)
	}
}

func TestPathNotesLatePackets(t *testing.T) {
	p := path{link: layout.Link{Delay: 10 * ms}}
	p.enter(0, nil, rand.New(rand.NewPCG(1, 2)))
	if p.leave(17*ms, func([]byte) {}); p.late != 7*ms {
		t.Errorf("late by %v, want 7 ms", p.late)
	}
}

func TestJitterKeepsTheOrder(t *testing.T) {
	p, random := path{link: layout.Link{Delay: 10 * ms, Jitter: 10 * ms}}, rand.New(rand.NewPCG(1, 2))
	var order []byte
	var took []time.Duration
	for now := range time.Duration(300) {
		if now < 250 {
			p.enter(now*ms, []byte{byte(now)}, random)
		}
		p.leave(now*ms, func(data []byte) {
			order, took = append(order, data[0]), append(took, (now-time.Duration(data[0]))*ms)
		})
	}
	if len(order) != 250 || !slices.IsSorted(order) {
		t.Errorf("the packets arrive as %v", order)
	}
	if least, most := slices.Min(took), slices.Max(took); least < 10*ms || least > 15*ms || most != 20*ms {
		t.Errorf("the packets take %v to %v, want a spread within 10 to 20 ms", least, most)
	}
}
