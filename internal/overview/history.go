package overview

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// frozenAfter is the gap between two observations from which a node concludes that it did not run.
const frozenAfter = 5 * observeEvery

// maxHeard is how many observations a node remembers, to date a restart that it learns of later.
const maxHeard = 100

// record is what a node tells its peers.
type record struct {
	StartedMS int64               `json:"started_ms"` // since then it knows its own lane best
	Lanes     Lanes               `json:"lanes"`
	Progress  Progress            `json:"progress"`
	Failovers []failover.Failover `json:"failovers"`
	Warnings  []string            `json:"warnings"` // the texts of Findings, for earlier releases
	Findings  []findings.Finding  `json:"findings,omitempty"`
}

// history is the record of one node and the rules that change it. It has no clock and no I/O.
type history struct {
	record
	local    protocol.NodeID
	observed time.Time
	start    Start                       // as of the next observation
	seen     map[protocol.NodeID]Mark    // the last observation of each node, without its time
	heard    map[protocol.NodeID][]int64 // when each node had last been heard, at the latest observations
}

func newHistory(local protocol.NodeID, now time.Time) *history {
	return &history{record: record{StartedMS: now.UnixMilli(), Lanes: Lanes{}, Progress: Progress{}},
		local: local, observed: now, seen: map[protocol.NodeID]Mark{}, heard: map[protocol.NodeID][]int64{}}
}

// observe marks what has changed in this node's view, and reports whether anything has. epoch
// is that of the primary.
func (h *history) observe(now time.Time, nodes []api.NodeInfo, epoch protocol.Epoch) (changed bool) {
	if now.Sub(h.observed) > frozenAfter {
		h.mark(h.local, Mark{AtMS: h.observed.UnixMilli(), State: Down})
		delete(h.seen, h.local)
	}
	h.observed = now
	led := slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.Primary && n.Alive })
	for _, n := range nodes {
		if heard := h.heard[n.NodeID]; n.Alive && n.LastSeenMS >= 0 {
			h.heard[n.NodeID] = append(heard[max(0, len(heard)+1-maxHeard):], now.UnixMilli()-n.LastSeenMS)
		}
		m := Mark{State: stateOf(n, led)}
		if (m.State == Down || m.State == Failing) && h.start.awaited(h.Lanes[n.NodeID], h.uptime(now)) {
			m.State = Waiting
		}
		if m.State == Primary {
			m.Epoch, h.Progress[now.Unix()] = epoch, max(h.Progress[now.Unix()], n.LSN)
		}
		if h.seen[n.NodeID] == m {
			continue
		}
		h.seen[n.NodeID], changed = m, true
		if m.AtMS = now.UnixMilli(); m.State == Down {
			m.AtMS -= max(n.LastSeenMS, 0)
		}
		h.mark(n.NodeID, m)
	}
	h.forget(now.Add(-Window), nodes)
	return changed
}

func (h *history) uptime(now time.Time) time.Duration { return now.Sub(time.UnixMilli(h.StartedMS)) }

func stateOf(n api.NodeInfo, led bool) State {
	switch {
	case !n.Alive:
		return Down
	case !led:
		return Waiting
	case n.Condition != nil && !n.Condition.Serving:
		return Failing
	case n.Primary:
		return Primary
	case n.Witness:
		return Witness
	}
	return Replica
}

// mark ends a lane with m. Later marks were guesses about a node that was already down.
func (h *history) mark(id protocol.NodeID, m Mark) {
	h.Lanes[id] = slices.CompactFunc(append(before(h.Lanes[id], m.AtMS), m), sameState)
}

func sameState(a, b Mark) bool { return a.State == b.State && a.Epoch == b.Epoch }

// before returns a copy of the marks before a time.
func before(lane []Mark, ms int64) []Mark {
	return slices.DeleteFunc(slices.Clone(lane), func(m Mark) bool { return m.AtMS >= ms })
}

// forget drops what ended before a time, and the lanes of removed nodes.
func (h *history) forget(until time.Time, nodes []api.NodeInfo) {
	maps.DeleteFunc(h.Progress, func(second int64, _ protocol.LSN) bool { return second < until.Unix() })
	for id, lane := range h.Lanes {
		h.Lanes[id] = lane[max(0, len(before(lane, until.UnixMilli()))-1, len(lane)-maxMarks):]
		if !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == id }) {
			delete(h.Lanes, id)
			delete(h.seen, id)
			delete(h.heard, id)
		}
	}
}

// merge takes in the record of a peer. A running node is the authority on its own lane, so the
// guesses of a node that was cut off do not last. For other times the fuller account wins.
func (h *history) merge(peer protocol.NodeID, r record) {
	for id, theirs := range r.Lanes {
		ours := h.Lanes[id]
		switch {
		case id == peer:
			h.Lanes[id] = splice(theirs, h.untilRestart(peer, r.StartedMS), r.StartedMS)
		case id == h.local:
			h.Lanes[id] = splice(ours, theirs, h.StartedMS)
		case endsDown(ours) && endsDown(theirs):
			h.Lanes[id] = fuller(ours, theirs)
		}
	}
	for second, lsn := range r.Progress {
		h.Progress[second] = max(h.Progress[second], lsn)
	}
	h.addFailovers(r.Failovers)
}

// untilRestart returns the lane of a peer before its start. It ends with Down even if the peer
// was back before gossip missed it.
func (h *history) untilRestart(peer protocol.NodeID, startedMS int64) []Mark {
	lane := before(h.Lanes[peer], startedMS)
	for _, at := range slices.Backward(h.heard[peer]) {
		if at < startedMS && !endsDown(lane) {
			return append(before(lane, at), Mark{AtMS: at, State: Down})
		}
	}
	return lane
}

func endsDown(lane []Mark) bool { return len(lane) > 0 && lane[len(lane)-1].State == Down }

// splice returns a node's own marks since its start, after the fuller account of the time before.
func splice(own, other []Mark, startedMS int64) []Mark {
	early := before(own, startedMS)
	return slices.Concat(fuller(early, before(other, startedMS)), own[len(early):])
}

// fuller chooses one of two lanes, the same one on every node. One that has seen the node go down wins.
func fuller(a, b []Mark) []Mark {
	switch {
	case endsDown(a) && !endsDown(b):
		return a
	case endsDown(b) && !endsDown(a):
		return b
	}
	byTime := func(x, y Mark) int { return cmp.Or(cmp.Compare(x.AtMS, y.AtMS), cmp.Compare(x.State, y.State)) }
	if cmp.Or(cmp.Compare(len(a), len(b)), slices.CompareFunc(a, b, byTime)) < 0 {
		return b
	}
	return a
}

// addFailovers keeps for each epoch the account with the most steps, or else the earliest.
func (h *history) addFailovers(more []failover.Failover) {
	all := slices.Concat(h.Failovers, more)
	slices.SortStableFunc(all, func(a, b failover.Failover) int {
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(len(b.Steps), len(a.Steps)), a.At.Compare(b.At))
	})
	all = slices.CompactFunc(all, func(a, b failover.Failover) bool { return a.Epoch == b.Epoch })
	h.Failovers = all[max(0, len(all)-MaxFailovers):]
}

// lanes returns the lanes for display. A primacy ends at the latest when one of a later epoch
// begins. Marks can say otherwise: they are samples, and the clocks of the nodes differ.
func (h *history) lanes() Lanes {
	all, out := slices.Concat(slices.Collect(maps.Values(h.Lanes))...), Lanes{}
	all = slices.DeleteFunc(all, func(m Mark) bool { return m.State != Primary })
	slices.SortFunc(all, func(a, b Mark) int { return cmp.Compare(a.AtMS, b.AtMS) })
	for id, lane := range h.Lanes {
		for i, m := range lane {
			next := slices.IndexFunc(all, func(later Mark) bool { return m.State == Primary && later.Epoch > m.Epoch })
			if next >= 0 && (i+1 == len(lane) || all[next].AtMS < lane[i+1].AtMS) {
				if all[next].AtMS > m.AtMS {
					out[id] = append(out[id], m)
				}
				m = Mark{AtMS: max(all[next].AtMS, m.AtMS), State: Waiting}
				if i+1 < len(lane) && lane[i+1].State == Down {
					m.State = Down
				}
			}
			out[id] = append(out[id], m)
		}
		out[id] = append([]Mark{}, slices.CompactFunc(out[id], sameState)...) // in JSON never null
	}
	return out
}
