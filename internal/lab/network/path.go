package network

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
)

// path holds the packets that travel in one direction between two machines. It has no clock of its own.
type path struct {
	link    layout.Link
	cut     bool
	free    time.Duration // when the bandwidth has carried all earlier packets
	late    time.Duration // the longest that a packet has stayed beyond its time
	packets []packet      // in the order in which they entered
}

type packet struct {
	due  time.Duration
	data []byte
}

// enter keeps a copy of a packet until it arrives, or drops the packet.
func (p *path) enter(now time.Duration, data []byte, random *rand.Rand) {
	link := p.link
	if p.cut || link.MTU > 0 && len(data) > link.MTU {
		return
	}
	sent := now
	if link.BitsPerSecond > 0 {
		if p.free-now > link.Queue {
			return
		}
		const bitsPerByte = 8
		p.free = max(p.free, now) + time.Duration(len(data)*bitsPerByte)*time.Second/time.Duration(link.BitsPerSecond)
		sent = p.free
	}
	if random.Float64() < link.Loss {
		return
	}
	jitter := time.Duration(random.Float64() * float64(link.Jitter))
	p.packets = append(p.packets, packet{due: sent + link.Delay + jitter, data: slices.Clone(data)})
}

// leave passes the packets that have arrived to deliver, and returns how long the next one still travels. It returns
// false if there is none. No packet overtakes another, so jitter does not look like loss to TCP.
func (p *path) leave(now time.Duration, deliver func([]byte)) (time.Duration, bool) {
	for len(p.packets) > 0 {
		first := p.packets[0]
		if first.due > now {
			return first.due - now, true
		}
		p.late = max(p.late, now-first.due)
		p.packets[0], p.packets = packet{}, p.packets[1:]
		deliver(first.data)
	}
	return 0, false
}
