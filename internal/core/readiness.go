package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The ages and waits that concern another node are floors, which grow with distance.
const (
	// maxReadinessAge is how long the readiness that another node has reported counts.
	maxReadinessAge = pace.Patience
	// A replica is not ready while it has more than maxReplayLag LSNs to replay, of which some have waited for
	// maxReplayWait. A short tail may wait for good, for a commit or for the rest of its record.
	maxReplayLag  = 1 << 20
	maxReplayWait = time.Second
	// maxRaftWait is how long a node may lack an entry of Raft's log that this node has applied.
	maxRaftWait = 3 * successorWait
	// successorWait is that time for a node for which this one resigns. Raft hands over only to a complete log.
	successorWait = time.Second
	// maxLogStill is how long the log of a replica's database may stand still behind that of this node.
	maxLogStill = time.Second
)

// Readiness is what a node publishes about its ability to serve. It is part of the introduction, so it needs no UDP.
type Readiness struct {
	Heartbeat protocol.Heartbeat `json:"heartbeat"`
	// Database tells whether the node can serve now. It is nil on a witness.
	Database *failover.Condition `json:"database,omitempty"`
	// Obstacle is why the node could not take over soon, "" if it could.
	Obstacle string `json:"obstacle,omitempty"`
	// CoolsDown means that the only obstacle is a recent failure, of which nothing is left.
	CoolsDown bool `json:"cools_down,omitempty"`
	// AwaitsLeader means that the only obstacle is a part of Raft's log that no leader sends.
	AwaitsLeader bool `json:"awaits_leader,omitempty"`
	Fitness
	Applied uint64 `json:"applied"` // the index in Raft's log of its last command
	// Resigned has how long ago the node last gave up a primacy that could not commit, within succession.Window.
	Resigned []time.Duration `json:"resigned,omitempty"`
	// Peers has the other nodes that have just reported to it.
	Peers []protocol.NodeID `json:"peers,omitempty"`
	// Candidates has those Peers that are ready, or await a leader.
	Candidates []protocol.NodeID `json:"candidates,omitempty"`
	// Slow has those Peers whose round trips take over half of the health check timeout.
	Slow []protocol.NodeID `json:"slow,omitempty"`
	// RoundTrips has what it has measured to other nodes, without queues. It is nil in older versions.
	RoundTrips map[protocol.NodeID]time.Duration `json:"round_trips,omitempty"`
	// Closed has the voters that live but accept no new connection from it.
	Closed []protocol.NodeID `json:"closed,omitempty"`
	// Narrow has the nodes with which it can exchange small packets, but no large ones.
	Narrow []protocol.NodeID `json:"narrow,omitempty"`
	// Detour is why this primary's commits are slow, if another node is nearer to a write quorum.
	Detour string `json:"detour,omitempty"`
	// Ordered is the last switchover that an operator has asked of it as primary.
	Ordered order `json:"ordered,omitzero"`
	// MoveStep is what a move waits for, if this node is primary.
	MoveStep string `json:"move_step,omitempty"`
	// CheckTimeout is the health check timeout that it uses, and Strain what its disk and its load mean for that.
	CheckTimeout time.Duration `json:"check_timeout,omitempty"`
	Strain       plan.Strain   `json:"strain,omitzero"`

	// The receiver adds these.
	At, Since time.Time `json:"-"` // the arrival of this report, and of the first in an unbroken series
	Behind    uint64    `json:"-"` // entries of Raft's log that the node lacks, if it has lacked one for maxRaftWait
}

// Fitness is the part of a Readiness that concerns the files and the credentials of a node.
type Fitness struct {
	// Storage is why the node cannot store entries of Raft's log, "" if it can.
	Storage string `json:"storage,omitempty"`
	// Restart is why the node would not come back from a restart, "" if it would.
	Restart  string             `json:"restart,omitempty"`
	Warnings []string           `json:"warnings,omitempty"` // the texts of Findings, for earlier releases
	Findings []findings.Finding `json:"findings,omitempty"`
}

// Reports compiles the readiness of this node, and keeps what the others have reported. It is safe for
// concurrent use.
type Reports struct {
	*env
	roster    *Roster
	custodian *Custodian
	disk      *Disk

	mu     sync.Mutex // never held during a call of another part
	replay plan.Backlog
	closed []protocol.NodeID // replaced, never changed
	narrow []protocol.NodeID // likewise
	others map[protocol.NodeID]*reported

	detour string            // as of the last table
	heirs  []protocol.NodeID // likewise
	obeyed order             // the last one of a predecessor of this node
}

// reported is the last readiness of another node.
type reported struct {
	Readiness
	log          plan.Backlog
	catchesUp    bool          // it lacks entries of Raft's log, and has not shown that it gets them within successorWait
	deadToGossip bool          // when the report arrived
	roundTrip    time.Duration // of the request for it, unless that was a single long one
	wal          plan.Backlog  // of its database, behind this node's
	trails       bool          // see succession.Node
	stillSince   time.Time     // from when its database has stayed at one position behind this node's; zero: it has not
}

var _ failover.Readiness = (*Reports)(nil)

// Condition returns the condition of this node's database, nil on a witness.
func (r *Reports) Condition() *failover.Condition {
	var c failover.Condition
	switch db := r.cfg.Database.(type) {
	case failover.Witness:
		return nil
	case failover.ConditionReporter:
		c = db.Condition()
	}
	c.Findings = findings.Merge(c.Warnings, c.Findings)
	c.Warnings = findings.Texts(c.Findings)
	if (c.Fault == "" || c.Disconnected) && (r.custodian.Trouble(r.cfg.Local) != "" || r.custodian.HasAnotherDatabase()) {
		c.Fault, c.Disconnected = cmp.Or(c.Fault, "it does not have the data of the cluster"), false
	}
	if c.Copy != nil {
		if c.Fault != "" {
			c.Fault += "; "
		}
		c.Fault, c.Disconnected = c.Fault+describeCopy(*c.Copy), false
	}
	return &c
}

func describeCopy(p failover.CopyProgress) string {
	if p.TotalBytes <= 0 {
		return fmt.Sprintf("it is being copied, %d MB so far", p.DoneBytes/1e6)
	}
	return fmt.Sprintf("it is being copied, %d of %d MB", p.DoneBytes/1e6, max(p.DoneBytes, p.TotalBytes)/1e6)
}

// own returns the readiness of this node.
func (r *Reports) own() Readiness {
	now := time.Now()
	own := Readiness{Heartbeat: r.driver.Heartbeat(), Database: r.Condition(), Applied: r.fsm.Applied(),
		CheckTimeout: r.times.Load().settings.CheckTimeout, Strain: r.strain.load(),
		Ordered: r.ordered.load(), MoveStep: r.moveStep.load(), RoundTrips: r.cfg.Meter.Paths(), At: now}
	if r.cfg.Fitness != nil {
		own.Fitness = r.cfg.Fitness()
	}
	own.Storage = cmp.Or(r.disk.Full(), own.Storage)
	if own.Database != nil {
		own.Restart = cmp.Or(own.Restart, own.Database.RestartFault)
	}
	var fault, starting, leaving string
	if _, _, unread := r.custodian.ledger.facts(allEpochs); errors.Is(unread, failover.ErrStarting) {
		starting = "its database is starting"
	}
	if own.Database != nil && !own.Database.Disconnected {
		fault = own.Database.Fault
	}
	if slices.Contains(consensus.Rules(r.state()).Leaving, r.cfg.Local) { // without the nodes that a move retires
		leaving = "it is being removed"
	}
	backlog, shutOut, status := r.backlog(own.Database), r.shutOut(r.cfg.Local), r.driver.Status()
	own.AwaitsLeader = r.custodian.lacksLog.Load() && own.Storage+starting+leaving+shutOut+backlog == "" &&
		r.databaseWorks()

	r.mu.Lock()
	defer r.mu.Unlock()
	own.Peers, own.Closed, own.Narrow = r.heard(), r.closed, r.narrow
	if status.Role == protocol.RolePrimary {
		own.Detour = r.detour
	}
	for _, id := range own.Peers {
		other := r.others[id]
		if other.Obstacle == "" || other.AwaitsLeader {
			own.Candidates = append(own.Candidates, id)
		}
		if other.roundTrip > r.times.Load().Heartbeat/2 {
			own.Slow = append(own.Slow, id)
		}
	}
	if ago := now.Sub(status.Resigned); ago < succession.Window {
		own.Resigned = []time.Duration{ago}
	}
	own.Obstacle = cmp.Or(own.Storage, fault, starting, leaving, shutOut, backlog)
	if own.CoolsDown = own.Obstacle == "" && now.Before(status.CoolDownUntil); own.CoolsDown {
		own.Obstacle = "it has failed lately, and cools down for " + status.CoolDownUntil.Sub(now).Round(time.Second).String()
	}
	return own
}

// databaseWorks reports whether this node has the cluster's database, and that lacks at most a primary.
func (r *Reports) databaseWorks() bool {
	var c failover.Condition
	if db, reports := r.cfg.Database.(failover.ConditionReporter); reports {
		c = db.Condition()
	}
	return (c.Fault == "" || c.Disconnected) && c.Copy == nil && !r.custodian.HasAnotherDatabase()
}

// backlog describes how far the replay of this node's database is behind. It returns "" if the replay keeps up.
func (r *Reports) backlog(db *failover.Condition) string {
	if db == nil {
		return ""
	}
	end := uint64(r.driver.Status().Position.LSN)
	r.mu.Lock()
	defer r.mu.Unlock()
	waited := r.replay.Observe(time.Now(), end, end-min(end, db.ReplayLag))
	if db.ReplayLag > maxReplayLag && waited >= maxReplayWait {
		return fmt.Sprintf("its replay is %d LSNs behind, and at least %v", db.ReplayLag, waited.Round(time.Second))
	}
	return ""
}

// learn stores the readiness of another node. It is nil if the version of that node has none.
func (r *Reports) learn(id protocol.NodeID, other *Readiness, asked time.Time) {
	now, applied, dead, own := time.Now(), r.fsm.Applied(), r.health.Dead(), r.driver.Status().Position
	_, measured := r.cfg.Meter.Paths()[id]
	far := r.distance() // Raft's log comes from the leader, which may be a third node
	r.mu.Lock()
	defer r.mu.Unlock()
	if other == nil {
		delete(r.others, id)
		return
	}
	other.Heartbeat.NodeID = id // a node speaks only for itself
	last := r.others[id]
	if last == nil || !r.counts(id, last.At) {
		last = &reported{Readiness: Readiness{Since: now}}
		r.others[id] = last
	}
	at := other.Heartbeat.WALLSN
	behind := last.wal.Observe(now, uint64(own.LSN), uint64(at))
	last.trails = at > last.Heartbeat.WALLSN && behind >= r.distance(id).Echo()
	switch {
	case at != last.Heartbeat.WALLSN || at >= own.LSN:
		last.stillSince = time.Time{}
	case last.stillSince.IsZero():
		last.stillSince = now
	}
	since := last.Since
	last.Readiness = *other
	last.At, last.Since, last.deadToGossip = now, since, slices.Contains(dead, id)
	if last.roundTrip = now.Sub(asked); measured {
		last.roundTrip = min(last.roundTrip, r.cfg.Meter.Trip(id))
	}
	waited := last.log.Observe(now, applied, other.Applied)
	patience := far.Extend(successorWait)
	last.catchesUp = waited >= patience || other.Applied < applied && now.Sub(since) < patience
	if waited >= far.Extend(maxRaftWait) {
		last.Behind, last.CoolsDown = applied-other.Applied, false
		last.Obstacle = cmp.Or(last.Obstacle, fmt.Sprintf("it is %d entries behind in Raft's log", last.Behind))
	}
}

// counts reports whether what another node has said at some time still counts.
func (r *Reports) counts(id protocol.NodeID, at time.Time) bool {
	return time.Since(at) <= r.distance(id).Extend(maxReadinessAge)
}

// Of returns the readiness of a node, which may be this one. It returns false if that node has reported none lately.
func (r *Reports) Of(id protocol.NodeID) (Readiness, bool) {
	if id == r.cfg.Local {
		return r.own(), true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := r.others[id]; last != nil && r.counts(id, last.At) {
		return last.Readiness, true
	}
	return Readiness{}, false
}

// heard returns the other nodes that have just reported, ascending. It does not ask gossip, which finds all nodes
// dead behind a slow link. A node that has died drops out before a resignation is due. The caller holds mu.
func (r *Reports) heard() (nodes []protocol.NodeID) {
	for id, other := range r.others {
		if time.Since(other.At) < r.distance(id).Extend(succession.ResignAfter) {
			nodes = append(nodes, id)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Describe adds what the nodes have reported to the table of the driver's planner.
func (r *Reports) Describe(t *succession.Table) {
	t.CheckTimeout = r.times.Load().Heartbeat
	t.Between, t.Firm, t.Distance = r.Distances().Between, r.cfg.Meter.Firm(), r.distanceOf(t.Quorum)
	t.Running = r.operations()
	history := r.state().History()
	if t.Promoting {
		t.Backlog = r.backlog(r.Condition())
	}
	for id, n := range t.Nodes {
		n.Priority = r.roster.Priority(id)
		t.Nodes[id] = n
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	own, heard := t.Nodes[t.Local], r.heard()
	own.Hears = map[protocol.NodeID]succession.Link{}
	for id, other := range r.others {
		n := t.Nodes[id]
		t.Upgrading = t.Upgrading || other.CheckTimeout == 0 && slices.Contains(t.Voters, id)
		if len(other.Resigned) > 0 { // it counts even if the node is silent by now
			n.Resigned = other.At.Add(-slices.Min(other.Resigned))
		}
		if slices.Contains(heard, id) {
			own.Hears[id] = succession.Link{RoundTrip: other.roundTrip}
			n.Alive = n.Alive || other.deadToGossip                 // behind a slow link or a firewall
			if other.AwaitsLeader && t.Primary == protocol.NoNode { // the node that asks is that leader
				n.Obstacle = ""
			}
			n.Hears, n.CoolsDown, n.CatchesUp = other.Links(t.CheckTimeout), other.CoolsDown, other.catchesUp
			n.Still = other.Database != nil && !other.stillSince.IsZero() &&
				other.At.Sub(other.stillSince) >= r.distance(id).Extend(maxLogStill)
			n.Trails = other.trails
		}
		t.Nodes[id] = n
	}
	t.Nodes[t.Local], t.Chosen = own, r.chosen(history)
	r.detour, r.heirs = t.Detour(), t.Heirs()
}

// Links returns the nodes that another one hears, nil if it may not have asked any yet. It only tells slow links from
// the others, queues included. So their round trip is slow, and that of the others 0.
func (r Readiness) Links(slow time.Duration) map[protocol.NodeID]succession.Link {
	if len(r.Peers) == 0 && r.At.Sub(r.Since) < succession.ResignAfter {
		return nil
	}
	links := map[protocol.NodeID]succession.Link{}
	for _, id := range r.Peers {
		link := succession.Link{Ready: slices.Contains(r.Candidates, id)}
		if slices.Contains(r.Slow, id) {
			link.RoundTrip = slow
		}
		links[id] = link
	}
	return links
}

// Obstacle implements failover.Readiness.
func (r *Reports) Obstacle(id protocol.NodeID) string {
	if last, reported := r.Of(id); reported {
		return last.Obstacle
	}
	return r.shutOut(id) // a firewall keeps its report away too
}

// Refresh implements failover.Readiness.
func (r *Reports) Refresh(ctx context.Context, id protocol.NodeID) error {
	_, err := r.roster.introduceTo(ctx, id)
	return err
}
