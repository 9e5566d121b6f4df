// Package layout names the ways in which tests place nodes: in zones, in regions, behind bad links. It only
// describes them. The simulator and the lab's real network both carry packets as it says.
package layout

import (
	"fmt"
	"strings"
	"time"
)

// Link describes one direction between two machines. The zero value passes every packet at once.
type Link struct {
	// Delay is the time that a packet travels: half of a round trip.
	Delay time.Duration
	// Jitter is the most that a packet takes longer, at random. Packets keep their order.
	Jitter time.Duration
	// Loss is the fraction of packets that are dropped, from 0 to 1.
	Loss float64
	// BitsPerSecond is the bandwidth. Zero means no limit.
	BitsPerSecond int64
	// Queue is the longest that a packet waits for the bandwidth. A packet that would wait longer is dropped.
	Queue time.Duration
	// MTU is the size of the largest IP packet that passes, in bytes. The sender of a larger one is not told.
	// Zero means no limit.
	MTU int
}

// Apart returns one direction of a link that only has a round trip time.
func Apart(roundTrip time.Duration) Link { return Link{Delay: roundTrip / 2} }

// Sites is the number of places in a layout.
const Sites = 3

// Site returns the place of a node, from 1 to Sites. Nodes count from 1 and take the places in turn.
func Site(node int) int { return (node-1)%Sites + 1 }

// Layout places nodes at three sites. The zero value is loopback.
type Layout struct {
	Name        string
	Description string
	// Between holds the links between the sites 1 and 2, 1 and 3, and 2 and 3. Both directions are alike.
	Between [3]Link
	// Witness is the node that votes and has no database. Zero means none.
	Witness int
	// BusyPerCore is the number of processes on each core that compete with the nodes.
	BusyPerCore int
}

// Link returns the link from one node to another. Nodes at the same site have the zero Link.
func (l Layout) Link(from, to int) Link {
	a, b := Site(from), Site(to)
	if a == b {
		return Link{}
	}
	return l.Between[a+b-3]
}

// Distant reports whether any link of the layout delays, limits or drops packets.
func (l Layout) Distant() bool { return l.Between != [3]Link{} }

// RoundTrip returns the longest round trip between two sites, with the most jitter and empty queues.
func (l Layout) RoundTrip() time.Duration {
	var longest time.Duration
	for _, link := range l.Between {
		longest = max(longest, 2*(link.Delay+link.Jitter))
	}
	return longest
}

// Even returns a layout without a name in which all sites have the same link.
func Even(link Link) Layout { return Layout{Between: [3]Link{link, link, link}} }

// All returns the named layouts. Their descriptions give round trips.
func All() []Layout {
	const ms = time.Millisecond
	apart := func(a, b, c time.Duration) [3]Link { return [3]Link{Apart(a), Apart(b), Apart(c)} }
	return []Layout{
		{Name: "zones", Description: "three zones, 2 ms apart", Between: apart(2*ms, 2*ms, 2*ms)},
		{Name: "regions", Description: "three regions, 30, 70 and 150 ms apart", Between: apart(30*ms, 70*ms, 150*ms)},
		{Name: "far", Description: "two sites 2 ms apart, and the third at 240 ms", Between: apart(2*ms, 240*ms, 240*ms)},
		{Name: "witness", Description: "two sites 130 ms apart, and a witness at 70 ms from both",
			Between: apart(130*ms, 70*ms, 70*ms), Witness: 3},
		{Name: "thin", Description: "three sites 20 ms apart, on 20 Mbit/s with 300 ms of queue",
			Between: Even(Link{Delay: 10 * ms, BitsPerSecond: 20e6, Queue: 300 * ms}).Between},
		{Name: "lossy", Description: "three sites 70 ms apart, with 2 % of the packets lost",
			Between: Even(Link{Delay: 35 * ms, Loss: 0.02}).Between},
		{Name: "busy", Description: "no distance, and six busy processes on each core", BusyPerCore: 6},
	}
}

// Names returns the names of all layouts.
func Names() []string {
	var names []string
	for _, l := range All() {
		names = append(names, l.Name)
	}
	return names
}

// Named returns the layout with a name.
func Named(name string) (Layout, error) {
	for _, l := range All() {
		if l.Name == name {
			return l, nil
		}
	}
	return Layout{}, fmt.Errorf("unknown layout %q: use one of %s", name, strings.Join(Names(), ", "))
}

// TwoSites returns the link between two nodes of a cluster whose first nodes are at one site, and all others at
// a second. Within a site it is the zero Link.
func TwoSites(first int, between Link) func(from, to int) Link {
	return func(from, to int) Link {
		if (from <= first) == (to <= first) {
			return Link{}
		}
		return between
	}
}
