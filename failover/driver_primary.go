package failover

import (
	"context"
	"iter"
	"maps"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// PrimaryState is what a node tells those who lead clients to the primary.
type PrimaryState struct {
	// Epoch, Primary and Address describe the last primary in the timeline history. They are zero before the first.
	Epoch   protocol.Epoch
	Primary protocol.NodeID
	Address string
	// Serving reports that this primary accepts sessions, as far as this node knows. It is false during a drain.
	Serving bool
	// DrainEnds is when the sessions of this node end at the latest. It is zero unless this node is primary and drains.
	DrainEnds time.Time
	// Awaited reports that the drain waits for the end of the loop that receives this state.
	Awaited bool
}

// announcement is a drain that the watchers of the primary are told about. It lasts until the switch is over.
type announcement struct {
	epoch   protocol.Epoch
	ends    time.Time
	awaited map[uint64]bool // the proxies that have not parked yet
	parked  chan struct{}   // closed when awaited is empty
}

// WatchPrimary returns the present state and then each change, until ctx ends or the driver is closed. A slow loop
// misses states, but never the last one.
//
// With parks, the caller is a proxy. Each drain waits for the end of the loops that ran when it was announced, but no
// longer than Timeouts.Drain. No safety rule depends on that.
func (d *Driver) WatchPrimary(ctx context.Context, parks bool) iter.Seq[PrimaryState] {
	return func(yield func(PrimaryState) bool) {
		var proxy uint64
		if parks {
			proxy = d.addProxy()
			defer d.removeProxy(proxy)
		}
		var last PrimaryState
		for first := true; ; first = false {
			state, changed := d.primaryState(proxy)
			if (first || state != last) && !yield(state) {
				return
			}
			last = state
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-d.ctx.Done():
				return
			}
		}
	}
}

// primaryState returns the state for a proxy, 0 for other watchers, and a channel that is closed at the next change.
func (d *Driver) primaryState(proxy uint64) (s PrimaryState, _ <-chan struct{}) {
	status, changed := d.watch()
	history := d.cfg.Cluster.History()
	if len(history) == 0 {
		return s, changed
	}
	last, established := history[len(history)-1], d.cfg.Cluster.Established()
	s = PrimaryState{Epoch: last.Epoch, Primary: last.NodeID, Address: d.cfg.Cluster.Address(last.NodeID)}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch a := d.announced; {
	case s.Primary != d.cfg.Local: // the history has a primary before its database is promoted
		s.Serving = status.Primary == s.Primary && max(d.promoted.Epoch, established) == s.Epoch
	case status.Role != protocol.RolePrimary || status.Epoch != s.Epoch:
	case a != nil && a.epoch == s.Epoch:
		s.DrainEnds, s.Awaited = a.ends, a.awaited[proxy]
	default:
		s.Serving = true
	}
	return s, changed
}

func (d *Driver) addProxy() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastProxy++
	d.proxies[d.lastProxy] = true
	return d.lastProxy
}

func (d *Driver) removeProxy(proxy uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.proxies, proxy)
	if a := d.announced; a != nil && a.awaited[proxy] {
		if delete(a.awaited, proxy); len(a.awaited) == 0 {
			close(a.parked)
		}
	}
}

// announce tells the watchers about a drain. It returns a channel that is closed when all present proxies have parked.
func (d *Driver) announce(epoch protocol.Epoch, ends time.Time) (parked <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.announced = &announcement{epoch: epoch, ends: ends, awaited: maps.Clone(d.proxies), parked: make(chan struct{})}
	if len(d.proxies) == 0 {
		close(d.announced.parked)
	}
	d.notifyWatchers()
	return d.announced.parked
}

func (d *Driver) endAnnouncement() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.announced = nil
	d.notifyWatchers()
}
