package sim

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// packetBytes is the most data in one packet, and headerBytes what IP, TCP and TLS add to it.
	packetBytes, headerBytes = 1400, 80
	// synRetransmission is the time after which TCP repeats the first packet of a connection.
	synRetransmission = time.Second
	// maxRetransmissions bounds how often one packet is lost. The message is over ten seconds late by then.
	maxRetransmissions = 6
	// bulkCycle is the time in which a bulk load fills the second half of a queue. TCP then slows down.
	bulkCycle = 4 * time.Second
	// bulkLoss is the fraction of the other packets that meet a full queue.
	bulkLoss = 0.002
)

// parcel describes data that a link carries over TCP.
type parcel struct {
	bytes int
	syn   bool // it opens a connection
	// streamed data waits behind all earlier data. Other data has a connection to itself, so it waits only for the
	// queue of the link.
	streamed bool
}

// links holds the lasting properties of the network, for each direction between two nodes. A run without a layout has
// nil, which carries everything at once and draws no random number.
type links struct {
	mu      sync.Mutex
	rng     *rand.Rand
	layout  layout.Layout
	changes []*linkChange // in progress, oldest first
	lanes   map[[2]protocol.NodeID]*lane
	loads   int             // number of faults with a bulk load
	loader  protocol.NodeID // the node that sends it
	gone    bool            // see remove
}

// linkChange changes the link from one node to another, or leaves it as it is.
type linkChange func(from, to protocol.NodeID, link *layout.Link)

// lane is the state of one direction.
type lane struct {
	free time.Time // when the bandwidth has carried all data so far
	last time.Time // when the last packet arrives, without its wait for the bandwidth
}

func newLinks(seed uint64, l layout.Layout) *links {
	return &links{rng: rand.New(rand.NewPCG(seed, 4)), layout: l, lanes: map[[2]protocol.NodeID]*lane{}}
}

// change applies a change on top of the earlier ones, until undo is called.
func (l *links) change(c linkChange) (undo func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changes = append(l.changes, &c)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.changes = slices.DeleteFunc(l.changes, func(other *linkChange) bool { return other == &c })
	}
}

// load changes the number of faults with a bulk load.
func (l *links) load(by int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loads += by
}

// loadFrom names the node that sends a bulk load, if there is one.
func (l *links) loadFrom(id protocol.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loader = id
}

// remove takes all distance away for good.
func (l *links) remove() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gone = true
}

// between returns the link from one node to another at present. The caller holds mu.
func (l *links) between(from, to protocol.NodeID) (link layout.Link) {
	if l.gone {
		return link
	}
	link = l.layout.Link(int(from), int(to))
	for _, change := range l.changes {
		(*change)(from, to, &link)
	}
	return link
}

// transit sends a parcel now, and returns how long it takes. TCP loses nothing: a lost packet makes the parcel late.
func (l *links) transit(from, to protocol.NodeID, p parcel) time.Duration {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	way := [2]protocol.NodeID{from, to}
	if l.lanes[way] == nil {
		l.lanes[way] = &lane{}
	}
	now, link, lane := time.Now(), l.between(from, to), l.lanes[way]
	packets := 1 + max(p.bytes-1, 0)/packetBytes

	var queued, sending time.Duration
	if link.BitsPerSecond > 0 {
		queued = max(lane.free.Sub(now), 0)
		bits := float64(8 * (p.bytes + packets*headerBytes))
		sending = time.Duration(bits / float64(link.BitsPerSecond) * float64(time.Second))
		lane.free = now.Add(queued + sending)
		if !p.streamed {
			queued = min(queued, link.Queue)
		}
		if l.loads > 0 && l.loader == from {
			filled := float64(now.UnixNano()%int64(bulkCycle)) / float64(bulkCycle)
			queued = max(queued, time.Duration(float64(link.Queue)*(1+filled)/2))
			link.Loss += bulkLoss
		}
	}
	lane.last = later(lane.last, now.Add(link.Delay+time.Duration(l.rng.Int64N(int64(link.Jitter)+1))))
	roundTrip := link.Delay + l.between(to, from).Delay + min(queued, link.Queue)
	return queued + sending + lane.last.Sub(now) + l.recovery(link.Loss, roundTrip, packets, p.syn)
}

// recovery returns the time that TCP needs to replace the lost packets of a parcel. The packets behind a lost one
// reveal it within a round trip. Only a timer reveals the loss of the last one, and it doubles with each attempt.
// The caller holds mu.
func (l *links) recovery(loss float64, roundTrip time.Duration, packets int, syn bool) (late time.Duration) {
	if loss == 0 {
		return 0
	}
	for range packets - 1 {
		if l.rng.Float64() < loss {
			late += roundTrip
		}
	}
	timer := roundTrip + retransmission
	if syn {
		timer = synRetransmission
	}
	for i := 0; i < maxRetransmissions && l.rng.Float64() < loss; i++ {
		late += timer << i
	}
	return late
}
