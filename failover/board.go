package failover

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// board shows the state of this node to the other parts of the driver, to its callers and to proxies. It decides
// nothing, and is safe for concurrent use.
type board struct {
	cfg       *DriverConfig
	started   time.Time // of the process, for the time stamps of heartbeats
	position  atomic.Pointer[protocol.Position]
	lastRead  atomic.Pointer[positionRead]  // of the position, by pollPosition
	changed   atomic.Pointer[chan struct{}] // closed and replaced by change
	postponed atomic.Pointer[postponement]

	mu        sync.Mutex
	status    DriverStatus      // as far as the machine knows it
	progress  string            // see DriverStatus.Handover
	resigned  time.Time         // see DriverStatus.Resigned
	promoted  machine.EpochSeen // the latest completed promotion that another node reported
	proxies   map[*byte]bool    // the loops of WatchPrimary that park sessions; true: it ran at the last announce
	announced announcement      // zero: no drain
}

func newBoard(cfg *DriverConfig) *board {
	b := &board{cfg: cfg, started: time.Now(), proxies: map[*byte]bool{}}
	b.changed.Store(new(make(chan struct{})))
	b.position.Store(&protocol.Position{})
	b.lastRead.Store(&positionRead{})
	return b
}

// change runs f under the lock, and wakes the callers of await.
func (b *board) change(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
	close(*b.changed.Swap(new(make(chan struct{}))))
}

func (b *board) read() DriverStatus {
	b.mu.Lock()
	status := b.status
	status.Handover, status.Resigned = b.progress, b.resigned
	b.mu.Unlock()
	status.Floor, status.Position, status.Role = b.cfg.Floor.Current().Epoch, *b.position.Load(), protocol.RoleReplica
	if _, is := b.cfg.Database.(Witness); is {
		status.Role = protocol.RoleStandalone
	}
	if epoch, open := b.cfg.Guard.Epoch(); status.State == machine.Promoted {
		if open && epoch == status.Epoch {
			status.Role = protocol.RolePrimary
		} else { // the guard was closed, and the machine does not know it yet
			status.State, status.Primary, status.PrimaryAddress = machine.ElectionInProgress, protocol.NoNode, ""
			status.Blocked = "the guard of this node has just closed"
		}
	}
	if p := b.postponed.Load(); p != nil && status.primaryOf(p.epoch) && time.Since(p.at) < postponedMemory {
		status.Postponed = p.text
	}
	return status
}

// await returns true when done accepts the status, and false if ctx ends first.
func (b *board) await(ctx context.Context, done func(DriverStatus) bool) bool {
	for {
		changed := *b.changed.Load()
		if done(b.read()) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

func (b *board) heartbeat() protocol.Heartbeat {
	status := b.read()
	return protocol.Heartbeat{Epoch: status.Floor, NodeID: b.cfg.Local, WALLSN: status.Position.LSN, Role: status.Role,
		TimestampUS: uint64(b.started.UnixMicro() + time.Since(b.started).Microseconds())} //nolint:gosec // after 1970
}

// readPosition asks the database for its position, and shows the answer.
func (b *board) readPosition(ctx context.Context) (protocol.Position, error) {
	position, err := b.cfg.Inspector.Position(ctx)
	if err != nil {
		return protocol.Position{}, fmt.Errorf("read the position of the database: %w", err)
	}
	b.position.Store(&position)
	return position, nil
}

// notePromotion stores a completed promotion, for a switchover that waits for it.
func (b *board) notePromotion(promoted machine.EpochSeen) {
	b.change(func() {
		if promoted.Epoch > b.promoted.Epoch {
			b.promoted = promoted
		}
	})
}

// lastPromotion returns the latest promotion that is known to be complete, at a status of this node.
func (b *board) lastPromotion(status DriverStatus) machine.EpochSeen {
	b.mu.Lock()
	defer b.mu.Unlock()
	if status.Role == protocol.RolePrimary && status.Epoch > b.promoted.Epoch {
		return machine.EpochSeen{Epoch: status.Epoch, Node: b.cfg.Local}
	}
	return b.promoted
}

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
	epoch protocol.Epoch
	ends  time.Time
}

// WatchPrimary returns the present state and then each change, until ctx ends or the driver is closed. A slow loop
// misses states, but never the last one.
//
// With parks, the caller is a proxy. Each drain waits for the end of the loops that ran when it was announced, but no
// longer than Timeouts.Drain. No safety rule depends on that.
func (d *Driver) WatchPrimary(ctx context.Context, parks bool) iter.Seq[PrimaryState] {
	return func(yield func(PrimaryState) bool) {
		proxy := new(byte) // its address identifies this loop
		if parks {
			d.board.change(func() { d.board.proxies[proxy] = false })
			defer d.board.change(func() { delete(d.board.proxies, proxy) })
		}
		ctx, cancel := within(ctx, d.ctx)
		defer cancel()
		var last *PrimaryState
		d.board.await(ctx, func(status DriverStatus) (stop bool) {
			state := d.board.primaryState(status, proxy)
			stop, last = (last == nil || state != *last) && !yield(state), &state
			return stop
		})
	}
}

// primaryState returns the state for a loop of WatchPrimary.
func (b *board) primaryState(status DriverStatus, proxy *byte) (s PrimaryState) {
	history := b.cfg.Cluster.History()
	if len(history) == 0 {
		return s
	}
	last, established := history[len(history)-1], b.cfg.Cluster.Established()
	s = PrimaryState{Epoch: last.Epoch, Primary: last.NodeID, Address: b.cfg.Cluster.Address(last.NodeID)}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case s.Primary != b.cfg.Local: // the history has a primary before its database is promoted
		s.Serving = status.Primary == s.Primary && max(b.promoted.Epoch, established) == s.Epoch
	case !status.primaryOf(s.Epoch):
	case b.announced.epoch == s.Epoch:
		s.DrainEnds, s.Awaited = b.announced.ends, b.proxies[proxy]
	default:
		s.Serving = true
	}
	return s
}

// announce tells the watchers about a drain, which waits for all present proxies. The zero value ends it.
func (b *board) announce(a announcement) {
	b.change(func() {
		b.announced = a
		for proxy := range b.proxies {
			b.proxies[proxy] = true
		}
	})
}

// parked reports whether all proxies that the drain waits for have parked their sessions.
func (b *board) parked(DriverStatus) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.Contains(slices.Collect(maps.Values(b.proxies)), true)
}

func (b *board) hasProxies() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.proxies) > 0
}
