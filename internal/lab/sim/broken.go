package sim

import (
	"bytes"
	"context"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// defects are rules of the protocol that a run breaks on purpose, so that a test can show
// that the ledger notices. The product has no such switches: the simulated surroundings
// of the real parts break the rules.
type defects struct {
	ageIgnored           bool          // answers to ballots have no age, so nobody waits for a lease
	renewedAtReceipt     bool          // the lease runs from the time of an answer
	leaseTooLong         bool          // the lease of a primary is four times as long as it has committed
	ownLease             bool          // the winner of a ballot waits for its own lease length
	noDrift              bool          // neither side allows for wrong clocks
	supportAfterPromise  bool          // AppendEntries below the floor succeed
	timeoutNowFromAnyone bool          // a TimeoutNow from any node is accepted
	answerBeforePromise  bool          // ballots are granted before the promise is made
	floorForgotten       bool          // the floor's file is lost in a crash
	fenceIgnored         bool          // the database accepts records below the fence
	ackTooSmall          bool          // one copy less than a quorum suffices
	ackTooLarge          bool          // one copy more than a quorum is needed
	ackUnguarded         bool          // the guard is not asked
	ackUnflushed         bool          // replicas confirm what they have not flushed
	noTruncation         bool          // a log that differs from the primary's is not truncated
	guardLate            time.Duration // how long a closed guard still allows answers
	guardEarly           bool          // the guard opens when the node leads, before the floor is durable
	driverBeforeRaft     bool          // the driver is started before Raft
	quorumKept           bool          // a primary keeps its write quorum when the voters change
	strangersVote        bool          // a node without state takes part at once
	votersUnconfirmed    bool          // the voters change again before the write quorum is confirmed
	deafToOthers         bool          // a node takes no messages while it receives a snapshot
	freshTooEarly        bool          // a node does not wait for the commands that make its state current
	lackingEligible      bool          // a node that may lack acknowledged writes becomes primary
	confirmedEarly       bool          // a database confirms an epoch before the write quorum has it
	freshAlone           bool          // a leader does not need a quorum to call a state current
	stallUnreported      bool          // a primary does not report that it cannot commit
	addressesAtStart     bool          // a node reads the addresses in Raft's configuration only when it starts

	claimsIgnored      bool // a node does not notice that another cluster counts it as a member
	clusterIgnored     bool // nodes do not compare the identities of their clusters
	anyDatabaseFollows bool // a database is given its primary whatever it holds
	positionsForgotten bool // no node remembers how far a database has come
}

// inspect takes the Inspector away where it would hide another defect, as a second line of defence.
func (b *defects) inspect(driver *failover.DriverConfig) {
	if b.strangersVote || b.confirmedEarly || b.lackingEligible || b.votersUnconfirmed {
		driver.Inspector = nil
	}
	if b.anyDatabaseFollows {
		driver.Inspector = following{driver.Inspector}
	}
}

// following lets every database follow.
type following struct{ failover.Inspector }

func (following) Follow(context.Context, failover.Demotion) error { return nil }

// introduction hides fields of a node's introduction from its receiver.
func (b *defects) introduction(m protocol.Message) protocol.Message {
	reply, is := m.(protocol.ForwardReply)
	if !is {
		return m
	}
	hide := func(field string) {
		reply.Payload = bytes.ReplaceAll(reply.Payload, []byte(`"`+field+`":`), []byte(`"hidden":`))
	}
	if b.clusterIgnored && bytes.Contains(reply.Payload, []byte(`"cluster":`)) { // founders need them before
		hide("cluster")
		hide("founders")
	}
	if b.strangersVote {
		hide("custody")
	}
	if b.positionsForgotten {
		hide("marks")
	}
	return reply
}

// order breaks the order in which the parts of a node start.
func (b *defects) order(steps []core.Step) []core.Step {
	if !b.driverBeforeRaft {
		return steps
	}
	at := slices.IndexFunc(steps, func(s core.Step) bool { return s.Name == "driver" })
	driver := steps[at]
	return slices.Insert(slices.Delete(steps, at, at+1), 0, driver)
}

// brokenLease is the lease as the driver sees it.
type brokenLease struct {
	failover.Lease
	p *process
}

// Renew gives the lease of a primary a wrong length if requested.
func (l brokenLease) Renew(epoch protocol.Epoch, d time.Duration) {
	l.p.mu.Lock()
	l.p.lease = d
	l.p.mu.Unlock()
	switch {
	case l.p.c.broken.leaseTooLong:
		d *= 4
	case l.p.c.broken.noDrift:
		d = d * (100 + fencing.DriftPercent) / (100 - fencing.DriftPercent)
	}
	l.Lease.Renew(epoch, d)
}

func (l brokenLease) Age(epoch protocol.Epoch) (time.Duration, protocol.Epoch) {
	age, of := l.Lease.Age(epoch)
	if l.p.c.broken.ageIgnored {
		age = math.MaxInt64 / (2 * exactRate)
	}
	return age, of
}

// reply changes an answer before it is sent.
func (b *defects) reply(m protocol.Message) protocol.Message {
	a, is := m.(protocol.BallotAnswer)
	if !is {
		return m
	}
	if b.ageIgnored {
		a.AgeUS = protocol.AgeInfinite
	}
	return a
}

// earlyAnswer grants a ballot before this node has made its promise.
func (b *defects) earlyAnswer(p *process, m protocol.Message) (protocol.Message, bool) {
	asked, is := m.(protocol.BallotRequest)
	floor := p.floor.Current()
	if !b.answerBeforePromise || !is || asked.Epoch <= floor.Epoch {
		return nil, false
	}
	position, err := p.db.Position(context.Background())
	if err != nil {
		return nil, false
	}
	a := protocol.BallotAnswer{Epoch: asked.Epoch, VoterID: p.id, Floor: asked.Epoch, Position: position,
		AgeUS: protocol.AgeInfinite}
	if a.Refusal = protocol.BallotGranted; position.Compare(asked.Position) > 0 {
		a.Refusal = protocol.BallotBetter
	}
	return a, true
}

// freshness changes what a heartbeat says about the state of its receiver. At the end of
// that text are how long ago a quorum followed the leader, and an index to wait for.
func (b *defects) freshness(heartbeat *raft.AppendEntriesRequest) {
	text := bytes.Clone(heartbeat.Leader)
	if n := len(text) - 16; n > 0 && b.freshAlone {
		clear(text[n : n+8])
	}
	if n := len(text) - 8; n > 0 && b.freshTooEarly {
		clear(text[n:])
	}
	heartbeat.Leader = text
}

// renewLate extends the guard from the time of an answer instead of that of the request.
func (p *process) renewLate(id raft.ServerID, epoch protocol.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.m.clock.now()
	if p.renewed == nil {
		p.renewed = map[protocol.NodeID]time.Duration{}
	}
	p.renewed[consensus.ParseServerID(id)] = now
	stamps := []time.Duration{now}
	for _, at := range p.renewed {
		stamps = append(stamps, at)
	}
	if quorum := p.c.quorum(); len(stamps) >= quorum {
		slices.Sort(stamps)
		p.Guard.Extend(epoch, stamps[len(stamps)-quorum]+fencing.HeldFor(p.lease))
	}
}
