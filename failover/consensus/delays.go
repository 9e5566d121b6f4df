package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// delays measures how late the followers answer the heartbeats of this leader. A pause of either node, a queue and a
// lost packet all make an answer late. The zero value is ready, and safe for concurrent use.
type delays struct {
	mu      sync.Mutex
	last    map[raft.ServerID]lastBeat
	longest map[protocol.NodeID]time.Duration // since the last take
}

// lastBeat is the last answer of a follower.
type lastBeat struct {
	term uint64
	at   time.Time
}

// note takes the end of a heartbeat that was sent at asked, and due one interval after the previous one. The first
// answer in a term or after a failure does not count, because it may include a dial or an outage.
func (d *delays) note(id raft.ServerID, term uint64, asked time.Time, interval time.Duration, answered bool) {
	now, node := time.Now(), ParseServerID(id)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !answered {
		delete(d.last, id)
		return
	}
	if d.last == nil {
		d.last, d.longest = map[raft.ServerID]lastBeat{}, map[protocol.NodeID]time.Duration{}
	}
	if last, there := d.last[id]; there && last.term == term {
		d.longest[node] = max(d.longest[node], now.Sub(asked), now.Sub(last.at)-interval)
	}
	d.last[id] = lastBeat{term, now}
}

// answeredWithin reports whether the last heartbeat to a follower has succeeded, in a term and so recently.
func (d *delays) answeredWithin(id raft.ServerID, term uint64, age time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, there := d.last[id]
	return there && last.term == term && time.Since(last.at) <= age
}

// take returns the longest delays, and begins anew.
func (d *delays) take() (longest map[protocol.NodeID]time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.longest) > 0 {
		longest, d.longest = d.longest, map[protocol.NodeID]time.Duration{}
	}
	return longest
}

// TakeDelays returns for each follower how late it has answered the heartbeats of this node at most, since the last
// call. The round trip is part of that.
func (c *Consensus) TakeDelays() map[protocol.NodeID]time.Duration {
	return c.transport.replication.delays.take()
}

// BeatFor makes this node, when it leads, send heartbeats often enough for followers with a heartbeat timeout that is
// shorter than its own. 0 ends that.
func (c *Consensus) BeatFor(timeout time.Duration) {
	if c.transport.shortest.Swap(int64(timeout)) != int64(timeout) {
		c.transport.hurry()
	}
}

// hurry wakes keepTime if the followers have a shorter timeout than this node. It may sleep for longer than they wait.
func (h *host) hurry() {
	if h.beatInterval() < time.Duration(h.heartbeat.Load())/beatsPerTimeout {
		select {
		case h.hurried <- struct{}{}:
		default:
		}
	}
}

// beatInterval returns the time between two heartbeats of this node.
func (h *host) beatInterval() time.Duration {
	timeout := h.heartbeat.Load()
	if others := h.shortest.Load(); others > 0 {
		timeout = min(timeout, others)
	}
	return time.Duration(timeout) / beatsPerTimeout
}
