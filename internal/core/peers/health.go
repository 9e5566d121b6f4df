package peers

import (
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Health is the view of which nodes are alive. Gossip updates it, and the failover driver
// reads it. It is safe for concurrent use.
type Health struct {
	mu      sync.Mutex
	monitor *health.Monitor
	maxLag  uint64

	// progress returns the last committed position of a primary, which may have written
	// more since. Unlike positions heard by gossip, it survives a restart of all nodes.
	progress func() protocol.Position
	removed  func(protocol.NodeID) bool // observations of these nodes are ignored
}

var _ failover.Health = (*Health)(nil)

// NewHealth returns a Health that has observed nothing.
func NewHealth(local protocol.NodeID, timeout time.Duration, maxLag uint64, progress func() protocol.Position,
	removed func(protocol.NodeID) bool) *Health {
	return &Health{monitor: health.New(local, timeout), maxLag: maxLag, progress: progress, removed: removed}
}

// forget drops all that was observed of a node.
func (h *Health) forget(id protocol.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.monitor.Forget(id)
}

// SetTimeout changes how long a node counts as reachable.
func (h *Health) SetTimeout(timeout time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.monitor.SetTimeout(timeout)
}

// ObserveHeartbeat records a heartbeat of another node. rtt is the round-trip time of a
// probe, 0 if the heartbeat did not answer one.
func (h *Health) ObserveHeartbeat(at time.Time, hb protocol.Heartbeat, rtt time.Duration) {
	if h.removed(hb.NodeID) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.monitor.ObserveHeartbeat(at, hb, rtt)
}

// ObserveAlive records that another node was found alive or dead.
func (h *Health) ObserveAlive(at time.Time, id protocol.NodeID, alive bool) {
	if h.removed(id) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.monitor.ObserveAlive(at, id, alive)
}

// Primary implements failover.Health.
func (h *Health) Primary() health.PrimaryStatus {
	committed := h.progress()
	h.mu.Lock()
	defer h.mu.Unlock()
	status := h.monitor.Primary(time.Now())
	if committed.Compare(protocol.Position{Timeline: status.Epoch, LSN: status.LSN}) > 0 {
		status.Epoch, status.LSN = committed.Timeline, committed.LSN
	}
	return status
}

// Reachable implements failover.Health.
func (h *Health) Reachable() []protocol.NodeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.monitor.Reachable(time.Now())
}

// Dead implements failover.Health.
func (h *Health) Dead() []protocol.NodeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.monitor.Dead()
}

// BestReplica implements failover.Health.
func (h *Health) BestReplica() (protocol.NodeID, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.monitor.BestReplica(time.Now(), h.maxLag)
}

// Nodes returns what was last observed of each node.
func (h *Health) Nodes() []health.NodeStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.monitor.Nodes(time.Now())
}
