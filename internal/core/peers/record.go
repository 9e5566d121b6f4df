package peers

import (
	"cmp"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// These ages and waits are floors, which grow with distance.
const (
	// maxReadinessAge is how long the readiness that another node has reported counts.
	maxReadinessAge = pace.Patience
	// maxRaftWait is how long a node may lack an entry of Raft's log that this node has applied.
	maxRaftWait = 3 * successorWait
	// successorWait is that time for a node for which this one resigns. Raft hands over only to a complete log.
	successorWait = time.Second
	// maxLogStill is how long the log of a replica's database may stand still behind that of this node.
	maxLogStill = time.Second
)

// Record is all that this node knows of another one. Readers must not change it.
type Record struct {
	Introduction Introduction // the answer to the last regular question; zero: there was none
	Contact
	// OtherCluster is the cluster of the node's state directory, if that is not the cluster of this node.
	OtherCluster string

	distance pace.Distance
	report   *report    // nil: there was none, or the node's version has none
	ordered  Switchover // the latest in any report, because the node forgets it when it restarts
	link     link
}

// Contact is how the regular questions to another node have ended.
type Contact struct {
	Answered time.Time // the last time; zero: never
	Silent   bool      // the last question has failed

	failed   time.Time     // the last time; zero: never
	fresh    bool          // the last question has got the first answer of a series
	owed     time.Time     // when the first of the last ones that have all timed out was asked; zero: none has
	waited   time.Duration // the longest recent wait for an answer
	waitedAt time.Time
}

// noteWait takes the end of a question. The wait for an answer goes on through questions that time out.
func (c *Contact) noteWait(asked, now, deadline time.Time, err error) {
	began := cmp.Or(c.owed, asked)
	if c.owed = (time.Time{}); err != nil && !now.Before(deadline) {
		c.owed = began
	}
	if err == nil && (now.Sub(began) >= c.waited || now.Sub(c.waitedAt) > plan.StallShown) {
		c.waited, c.waitedAt = now.Sub(began), now
	}
}

// report is the last readiness of another node, and how that node keeps up with this one.
type report struct {
	Readiness
	catchesUp    bool          // it lacks entries of Raft's log, and has not shown that it gets them within successorWait
	deadToGossip bool          // when the report arrived
	roundTrip    time.Duration // of the request for it, unless that was a single long one
	trails       bool          // see succession.Node
	stillSince   time.Time     // from when its database has stayed at one position behind this node's; zero: it has not

	log, wal plan.Backlog // only noteReport uses them, because copies share their memory
}

// arrival is what this node has itself when a report arrives.
type arrival struct {
	now          time.Time
	applied      uint64
	position     protocol.Position
	deadToGossip bool
	roundTrip    time.Duration
	farthest     pace.Distance // Raft's log comes from the leader, which may be a third node
}

// counts reports whether what the node has said at some time still counts.
func (r *Record) counts(now, at time.Time) bool {
	return now.Sub(at) <= r.distance.Extend(maxReadinessAge)
}

// heard reports whether the node has just reported. It does not ask gossip, which finds all nodes dead behind a slow
// link. A node that has died drops out before a resignation is due.
func (r *Record) heard(now time.Time) bool {
	return r.report != nil && now.Sub(r.report.At) < r.distance.Extend(succession.ResignAfter)
}

// noteReport stores the readiness of the node. It is nil if the version of that node has none.
func (r *Record) noteReport(other *Readiness, own arrival) {
	if other == nil {
		r.report = nil
		return
	}
	now := own.now
	last := report{Readiness: Readiness{Since: now}}
	if r.report != nil && r.counts(now, r.report.At) {
		last = *r.report
	}
	at := other.Heartbeat.WALLSN
	behind := last.wal.Observe(now, uint64(own.position.LSN), uint64(at))
	last.trails = at > last.Heartbeat.WALLSN && behind >= r.distance.Echo()
	switch {
	case at != last.Heartbeat.WALLSN || at >= own.position.LSN:
		last.stillSince = time.Time{}
	case last.stillSince.IsZero():
		last.stillSince = now
	}
	since := last.Since
	last.Readiness = *other
	last.At, last.Since, last.deadToGossip, last.roundTrip = now, since, own.deadToGossip, own.roundTrip
	waited, limit := last.log.Observe(now, own.applied, other.Applied), own.farthest.Extend(successorWait)
	last.catchesUp = waited >= limit || other.Applied < own.applied && now.Sub(since) < limit
	if waited >= own.farthest.Extend(maxRaftWait) {
		last.Behind, last.CoolsDown = own.applied-other.Applied, false
		last.Obstacle = cmp.Or(last.Obstacle, fmt.Sprintf("it is %d entries behind in Raft's log", last.Behind))
	}
	if r.report = &last; other.Ordered.Epoch >= r.ordered.Epoch {
		r.ordered = other.Ordered
	}
}
