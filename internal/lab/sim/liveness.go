package sim

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// livenessBounds is the length of the liveness phase, in multiples of the bound.
	livenessBounds = 2
	// livenessLook is the time between two checks in that phase.
	livenessLook = 50 * time.Millisecond
	// maxLatePromotions bounds the promotions in the second half of that phase. A cluster that keeps changing its
	// primary acknowledges a write now and then, but does not serve.
	maxLatePromotions = 2
)

// Liveness is the result of the liveness phase of a run.
type Liveness struct {
	Judged  bool          // a majority could serve, so it had to
	Longest time.Duration // without an acknowledged write
}

// afflict notes the nodes that a permanent fault takes out of the healthy majority. It returns false, and notes
// nothing, if no majority of the members would remain.
func (c *cluster) afflict(hosts ...*host) bool {
	members, sick := c.members(), 0
	for _, m := range members {
		if m.afflicted.Load() || slices.Contains(hosts, m) {
			sick++
		}
	}
	if 2*sick >= len(members) || slices.Contains(hosts, nil) {
		return false
	}
	for _, m := range hosts {
		m.afflicted.Store(true)
	}
	return true
}

// outlast waits for the end of a fault that lasts for d.
func (c *cluster) outlast(d time.Duration) {
	if d == Forever {
		<-c.mended
		return
	}
	time.Sleep(d)
}

// demandProgress is the liveness phase (I6). It begins when only the permanent faults of the script are left, and
// the nodes that they spare run again. Nothing restarts its bound.
func (c *cluster) demandProgress(s Script, look time.Duration) (l Liveness) {
	time.Sleep(time.Until(c.began.Add(s.healed())))
	for began := time.Now(); slices.ContainsFunc(c.members(), c.restarting); time.Sleep(livenessLook) {
		if time.Since(began) > settled {
			c.describe()
			c.ledger.violated("liveness", "a node without a fault has not started for %v", settled)
			return l
		}
	}
	c.ledger.logf("the liveness phase begins")
	c.faults.Add(1) // this phase measures the gaps, and not the ledger
	defer c.faults.Add(-1)
	began, early := time.Now(), 0
	for time.Since(began) < livenessBounds*c.bound && len(c.ledger.found()) == 0 {
		time.Sleep(look)
		if !c.majorityCouldServe() { // after a change of the members or of the write set
			c.ledger.logf("the liveness phase ends: no healthy majority has the data")
			return Liveness{}
		}
		gap, promotions := c.ledger.progress(began)
		if time.Since(began) < c.bound || c.diskLost.Load() || c.growing.Load() > 0 { // each new voter takes an epoch
			early = promotions
		}
		switch l.Longest = max(l.Longest, gap); {
		case gap > c.bound:
			c.describe()
			c.ledger.violated("liveness", "a healthy majority is connected, but nothing was acknowledged for %v", gap)
		case promotions-early > maxLatePromotions:
			c.describe()
			c.ledger.violated("liveness", "a healthy majority is connected, but the primary keeps changing")
		}
	}
	l.Judged = true
	return l
}

// restarting reports whether a node without a permanent fault is down, or about to be.
func (c *cluster) restarting(m *host) bool {
	p := c.running(m.id)
	return !m.afflicted.Load() && (p == nil || p.ending.Load())
}

// promotionFault begins a fault that makes promotions fail. The repair of a permanent one includes a restart, because
// by then the node waits for up to 30 s between two attempts.
func (c *cluster) promotionFault(f Fault, m *host, change func(by int32)) {
	c.fault(f, *f.length(), func() { change(1) }, func() {
		if change(-1); f.permanent() {
			c.down(Fault{Kind: "crash", A: f.A}, m, (*process).kill)
		}
	})
}

// progress returns the time without an acknowledgement, counted from since at the earliest, and the number of
// promotions in the run.
func (l *ledger) progress(since time.Time) (gap time.Duration, promotions int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(later(l.lastAck, since)), l.promotions
}

// majorityCouldServe reports whether the running nodes without a permanent fault are a majority of the voters, and
// one of them may become primary. The voters are those of the best log among these nodes.
func (c *cluster) majorityCouldServe() bool {
	var well []protocol.NodeID
	var best *process
	var bestEnd protocol.Position
	var wellBits uint
	members := c.members()
	for i, m := range members {
		p := c.running(m.id)
		if p == nil || p.ending.Load() || m.afflicted.Load() || m.wiped.Load() {
			continue
		}
		well, wellBits = append(well, m.id), wellBits|1<<i
		if end := p.raftLogEnd(); best == nil || end.Compare(bestEnd) > 0 {
			best, bestEnd = p, end
		}
	}
	if complete := c.complete(); best == nil || complete != 0 && complete&wellBits == 0 {
		return false
	}
	if c.ledger.newestEpoch() == 0 { // the first primary needs the answers of all
		return len(well) == len(members)
	}
	voters, votes := best.Consensus.Voters(), 0
	for _, id := range voters {
		if slices.Contains(well, id) {
			votes++
		}
	}
	return 2*votes > len(voters)
}

// raftLogEnd returns the term and the index of the last entry that Raft has stored. A write that has not returned does
// not count, because Raft takes the voters from it only afterwards.
func (p *process) raftLogEnd() (end protocol.Position) {
	taken := p.Consensus.Raft().LastIndex()
	if s := p.snaps.now(); s != nil && s.meta.Index <= taken {
		end = protocol.Position{Timeline: protocol.Epoch(s.meta.Term), LSN: protocol.LSN(s.meta.Index)}
	}
	var entry raft.Log
	last, _ := p.store.LastIndex()
	if last = min(last, taken); protocol.LSN(last) > end.LSN && p.store.GetLog(last, &entry) == nil {
		end = protocol.Position{Timeline: protocol.Epoch(entry.Term), LSN: protocol.LSN(last)}
	}
	return end
}
