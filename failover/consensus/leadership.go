package consensus

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
)

// notifyBuffer is how many changes Raft can report while relay is busy. relay never blocks,
// so Raft never waits.
const notifyBuffer = 64

// changes are the leadership changes that the driver has not received yet. At most two
// are kept, however long the driver does not receive. Of a longer history it only matters
// whether there was a change, and what the end is.
//
//	reported true,  then: lost regained lost            -> false
//	reported true,  then: lost regained lost regained   -> false, true
//	reported false, then: gained lost gained            -> true
type changes struct {
	told    bool // the last one that the driver received
	pending []machine.LeadershipChanged
}

// add adds a change that Raft has reported.
func (c *changes) add(change machine.LeadershipChanged) {
	last := c.told
	if n := len(c.pending); n > 0 {
		last = c.pending[n-1].Leading
	}
	if change.Leading == last {
		if !last {
			return
		}
		// Gained, and gained again: it was lost in between.
		c.add(machine.LeadershipChanged{Leading: false, Term: change.Term})
	}
	if len(c.pending) == 2 {
		c.pending = c.pending[:0] // the two pending changes cancel out
	}
	c.pending = append(c.pending, change)
}

// take removes the first pending change after the driver has received it.
func (c *changes) take() {
	c.told = c.pending[0].Leading
	c.pending = append(c.pending[:0], c.pending[1:]...)
}

// change describes a change that Raft has just reported.
func (c *Consensus) change(leading bool) machine.LeadershipChanged {
	change := machine.LeadershipChanged{Leading: leading, Term: c.Raft().CurrentTerm()}
	if e := c.transport.elections; leading {
		change.Campaign = e.candidacy.of(change.Term)
		e.candidacy.end()
	} else {
		e.restraint.lost(c.Raft().CommitIndex(), time.Duration(e.timeout.Load()))
	}
	return change
}

// relay takes changes from Raft at once and passes them to the driver when it listens.
// change adds the details.
func (c *Consensus) relay(change func(leading bool) machine.LeadershipChanged) {
	defer close(c.leadership)
	var queue changes
	for {
		var out chan<- machine.LeadershipChanged
		var next machine.LeadershipChanged
		if len(queue.pending) > 0 {
			out, next = c.leadership, queue.pending[0]
		}
		select {
		case leading := <-c.notify:
			queue.add(change(leading))
			c.transport.hurry()
		case out <- next:
			queue.take()
		case <-c.done:
			return
		}
	}
}
