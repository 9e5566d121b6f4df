package gossip

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/protocol"
)

// delegate receives memberlist's callbacks. memberlist holds its node lock while it
// calls NotifyJoin, NotifyLeave, NotifyUpdate, NotifyAlive and NotifyConflict, so
// they must not call memberlist.
type delegate struct {
	g *Gossip
	// retired is set when another memberlist has taken over. The timers of this one still declare nodes dead.
	retired atomic.Bool
}

var (
	_ memberlist.Delegate         = (*delegate)(nil)
	_ memberlist.EventDelegate    = (*delegate)(nil)
	_ memberlist.PingDelegate     = (*delegate)(nil)
	_ memberlist.AliveDelegate    = (*delegate)(nil)
	_ memberlist.ConflictDelegate = (*delegate)(nil)
)

// NodeMeta returns the metadata of this node.
func (d *delegate) NodeMeta(limit int) []byte {
	m := *d.g.meta.Load()
	if len(m) > limit {
		return nil // impossible: encode checks the limit
	}
	return m
}

// GetBroadcasts returns nothing: we have no broadcasts of our own.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns our heartbeat for an exchange of the complete state, so that a
// node that joins knows positions before its first probe.
func (d *delegate) LocalState(bool) []byte { return d.AckPayload() }

// MergeRemoteState records the heartbeat of the node that the state was exchanged
// with.
func (d *delegate) MergeRemoteState(buf []byte, _ bool) {
	if h, err := decodeHeartbeat(buf); err == nil && h.NodeID != d.g.config.Local {
		d.seen(h.NodeID, h, 0)
	}
}

// AckPayload returns our heartbeat for the answer to a probe.
func (d *delegate) AckPayload() []byte {
	h, ok := d.g.heartbeat()
	if !ok {
		return nil
	}
	raw, err := protocol.Encode(h)
	if err != nil {
		d.g.logger.Error("cannot encode this node's heartbeat", "error", err)
		return nil
	}
	return raw
}

// NotifyPingComplete records the answer to a probe.
func (d *delegate) NotifyPingComplete(other *memberlist.Node, rtt time.Duration, payload []byte) {
	id, err := protocol.ParseNodeID(other.Name)
	if err != nil {
		return
	}
	rtt = max(rtt, 1) // 0 means that it was not measured
	h, err := decodeHeartbeat(payload)
	if err == nil && h.NodeID != id {
		err = fmt.Errorf("the heartbeat is from node %d", h.NodeID)
	}
	if err != nil {
		d.g.logger.Debug("the answer to a probe has no heartbeat", "node", id, "error", err)
		now := time.Now()
		d.g.view.update(id, false, func(m *entry) { m.RTT, m.Seen = rtt, now })
		d.g.emit(Evidence{NodeID: id, Kind: Alive, RTT: rtt, At: now})
		return
	}
	d.seen(id, h, rtt)
}

// seen records and reports a heartbeat. rtt is 0 if it was not measured.
func (d *delegate) seen(id protocol.NodeID, h protocol.Heartbeat, rtt time.Duration) {
	now := time.Now()
	d.g.view.update(id, false, func(m *entry) {
		m.Heartbeat, m.Seen = h, now
		if rtt > 0 {
			m.RTT = rtt
		}
	})
	d.g.emit(Evidence{NodeID: id, Kind: Heartbeat, Heartbeat: h, RTT: rtt, At: now})
}

func decodeHeartbeat(raw []byte) (protocol.Heartbeat, error) {
	m, err := protocol.Decode(raw)
	if err != nil {
		return protocol.Heartbeat{}, err
	}
	h, ok := m.(protocol.Heartbeat)
	if !ok {
		return protocol.Heartbeat{}, fmt.Errorf("got a message with tag %#x, want a heartbeat", uint8(m.Tag()))
	}
	return h, nil
}

// NotifyAlive rejects members whose name is not a node ID.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	id, err := protocol.ParseNodeID(n.Name)
	if err != nil {
		return err
	}
	if id.String() != n.Name {
		return fmt.Errorf("node ID %q is not in its canonical form %s", n.Name, id)
	}
	if !d.g.view.hasRoom(id) {
		return fmt.Errorf("there are already %d nodes", maxMembers)
	}
	return nil
}

// NotifyJoin records that a node is alive or alive again.
func (d *delegate) NotifyJoin(n *memberlist.Node) {
	id, err := protocol.ParseNodeID(n.Name)
	if err != nil || d.retired.Load() {
		return
	}
	now := time.Now()
	var addr string
	var known bool
	d.g.view.update(id, true, func(m *entry) {
		err = describe(m, n)
		known = m.Alive && m.awaited
		m.Alive, m.Seen, m.awaited = true, now, false
		addr = m.Addr
	})
	if err != nil {
		d.g.logger.Warn("the metadata of a node has an unknown format, its version may be newer", "node", id, "error", err)
	}
	if id == d.g.config.Local {
		return
	}
	d.g.view.unclaim(id)
	if d.g.config.Located != nil {
		d.g.config.Located(addr, n.Address())
	}
	if !known {
		d.g.logger.Info("a node is alive", "node", id, "addr", addr)
		d.g.emit(Evidence{NodeID: id, Kind: Alive, At: now})
	}
}

// NotifyLeave records that a node has died or left.
func (d *delegate) NotifyLeave(n *memberlist.Node) {
	id, err := protocol.ParseNodeID(n.Name)
	if err != nil || id == d.g.config.Local || d.retired.Load() {
		return
	}
	d.g.view.update(id, false, func(m *entry) { m.Alive, m.awaited = false, false })
	d.g.lost(id)
}

// lost reports that a node is dead.
func (g *Gossip) lost(id protocol.NodeID) {
	g.logger.Info("a node is dead or has left", "node", id)
	g.emit(Evidence{NodeID: id, Kind: Dead, At: time.Now()})
	g.wake()
}

// NotifyUpdate records new metadata of a node.
func (d *delegate) NotifyUpdate(n *memberlist.Node) {
	id, err := protocol.ParseNodeID(n.Name)
	if err != nil {
		return
	}
	d.g.view.update(id, false, func(m *entry) { err = describe(m, n) })
	if err != nil {
		d.g.logger.Warn("the metadata of a node has an unknown format, its version may be newer", "node", id, "error", err)
	}
}

// NotifyConflict records that a node ID appears at a second address, for judge. If
// the queue is full, it is recorded when it is gossiped again.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	id, err := protocol.ParseNodeID(existing.Name)
	if err != nil {
		return
	}
	select {
	case d.g.claims <- claim{id: id, known: existing.Address(), claimed: other.Address()}:
	default:
	}
}
