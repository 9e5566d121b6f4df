package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

// drawnPrefix begins the name of a drawn layout. Its seed follows.
const drawnPrefix = "drawn-"

// layoutNamed returns the layout for Script.Layout.
func layoutNamed(name string) (layout.Layout, error) {
	if digits, is := strings.CutPrefix(name, drawnPrefix); is {
		seed, err := strconv.ParseUint(digits, 10, 64)
		return drawLayout(seed), err
	}
	if roundTrip, err := time.ParseDuration(name); err == nil && roundTrip >= 0 {
		return layout.Even(layout.Apart(roundTrip)), nil
	}
	l, err := layout.Named(name)
	if err != nil {
		err = fmt.Errorf("%w, a round trip such as 150ms, or %sSEED", err, drawnPrefix)
	}
	return l, err
}

// drawLayout returns a random layout. Each of its links is within a zone, a continent or the world. Some have jitter,
// loss or little bandwidth, up to what the named layouts have.
func drawLayout(seed uint64) layout.Layout {
	rng := rand.New(rand.NewPCG(seed, 5))
	l := layout.Layout{Name: drawnPrefix + strconv.FormatUint(seed, 10)}
	for i := range l.Between {
		reach := [][2]int{{1, 5}, {10, 80}, {80, 300}}[rng.IntN(3)]
		link := layout.Apart(time.Duration(reach[0]+rng.IntN(reach[1]-reach[0])) * time.Millisecond)
		if rng.IntN(2) == 0 {
			link.Jitter = link.Delay * time.Duration(1+rng.IntN(20)) / 100
		}
		if rng.IntN(5) == 0 {
			link.Loss = float64(1+rng.IntN(20)) / 1000
		}
		if rng.IntN(4) == 0 {
			link.BitsPerSecond, link.Queue = int64(20+rng.IntN(80))*1e6, time.Duration(20+rng.IntN(280))*time.Millisecond
		}
		l.Between[i] = link
	}
	return l
}

// layout returns the layout of a script that has one. ParseScript has checked the name.
func (s Script) layout() layout.Layout {
	l, err := layoutNamed(s.Layout)
	if err != nil {
		panic(err)
	}
	return l
}

// linkKinds lists the kinds of faults that change links, and so need a layout.
var linkKinds = []string{"far", "link", "lossy", "narrow", "redraw", "bulk"}

func (f Fault) changesLinks() bool { return slices.Contains(linkKinds, f.Kind) }

// changeLinks injects a fault of linkKinds. a and b are the hosts that it names.
func (c *cluster) changeLinks(f Fault, a, b *host) {
	var change linkChange
	pair := func(edit func(*layout.Link)) linkChange {
		return func(from, to protocol.NodeID, link *layout.Link) {
			if a != nil && b != nil && (from == a.id && to == b.id || from == b.id && to == a.id) {
				edit(link)
			}
		}
	}
	switch f.Kind {
	case "bulk":
		c.fault(f, f.D, func() { c.links.load(1) }, func() { c.links.load(-1) })
		return
	case "far":
		change = func(_, _ protocol.NodeID, link *layout.Link) { link.Delay += f.D / 2 }
	case "link":
		change = pair(func(link *layout.Link) { link.Delay += f.D / 2 })
	case "lossy":
		change = pair(func(link *layout.Link) { link.Loss = float64(f.N) / 1000 })
	case "narrow":
		change = pair(func(link *layout.Link) {
			link.BitsPerSecond, link.Queue = int64(f.N)*1000, time.Duration(f.M)*time.Millisecond
		})
	case "redraw":
		drawn := drawLayout(uint64(f.N))
		change = func(from, to protocol.NodeID, link *layout.Link) { *link = drawn.Link(int(from), int(to)) }
	}
	var undo func()
	c.fault(f, *f.length(), func() { undo = c.links.change(change) }, func() { undo() })
}

const (
	// timeSlice is how long one busy process keeps a node from running, at most.
	timeSlice = 10 * time.Millisecond
	// Of the waits for a core, one in longWaitEvery is up to longWait times as long.
	longWaitEvery, longWait = 30, 5
)

// crowd pauses the processes of a host about once a second, as busy processes on its cores would. It ends with the
// faults of the script.
func (c *cluster) crowd(m *host, perCore int, rng *rand.Rand) {
	for {
		select {
		case <-c.mended:
			return
		case <-time.After(time.Duration(rng.Int64N(int64(2 * time.Second)))):
		}
		longest := time.Duration(perCore) * timeSlice
		if rng.IntN(longWaitEvery) == 0 {
			longest *= longWait
		}
		if p := c.running(m.id); p != nil && p.pause() {
			time.Sleep(time.Duration(rng.Int64N(int64(longest))))
			if !p.isDead() {
				c.ledger.resumed(p)
			}
			p.resume()
		}
	}
}

// farPatience replaces a shorter timeout of a client or of the model database in a run with a layout. Those timeouts
// are not the product's, so they must not be what fails.
const farPatience = 5 * time.Second

// patience returns how long a client or the model database waits, if near is enough without a layout or a lag.
func (c *cluster) patience(near time.Duration) time.Duration {
	if c.links == nil {
		return near + c.net.lagTrip()
	}
	return max(near, farPatience)
}
