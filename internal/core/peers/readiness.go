package peers

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Switchover is an operator's order. The reports tell the successor of it, which then stays although it may be far.
type Switchover struct {
	Epoch protocol.Epoch  `json:"epoch"` // that it ends
	To    protocol.NodeID `json:"to"`    // NoNode: the node that the primary has chosen
}

// ForFindings returns what package findings judges of the report of a node.
func (r Readiness) ForFindings(id protocol.NodeID) findings.Report {
	return findings.Report{Node: id, At: r.At, Since: r.Since, Primary: r.Heartbeat.Role == protocol.RolePrimary,
		CannotCommit: r.Database != nil && r.Database.CannotCommit, Resigned: len(r.Resigned) > 0,
		Storage: r.Storage, Restart: r.Restart, Detour: r.Detour, Findings: findings.Received(r.Findings, id, r.Warnings...),
		Postponed: r.Postponed,
		Behind:    r.Behind, Peers: r.Peers, Closed: r.Closed, Narrow: r.Narrow, CheckTimeout: r.CheckTimeout,
		RoundTrips: r.RoundTrips, Links: r.Links}
}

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
	// Postponed is the handover of this primary that waits for a quiet moment.
	Postponed string `json:"postponed,omitempty"`
	// Handover is the reason and the step of the handover that this primary carries out.
	Handover string `json:"handover,omitempty"`
	// Progress has what only this node knows about other operations.
	Progress []ops.Progress `json:"progress,omitempty"`
	// Ordered is the last switchover that an operator has asked of it as primary.
	Ordered Switchover `json:"ordered,omitzero"`
	// Restarting means that it restarts its database on an operator's order.
	Restarting bool `json:"restarting,omitempty"`
	// BacksUp means that its database is a replica, and serves a base backup.
	BacksUp bool `json:"backs_up,omitempty"`
	// Slots is the count of an engine.SlotKeeper.
	Slots int `json:"slots,omitempty"`
	// MoveStep is what a move waits for, if this node is primary.
	MoveStep string `json:"move_step,omitempty"`
	// CheckTimeout is the health check timeout that it uses, and Strain what its disk and its load mean for that.
	CheckTimeout time.Duration `json:"check_timeout,omitempty"`
	Strain       plan.Strain   `json:"strain,omitzero"`
	// Archive is the note of an archiving.Engine.
	Archive json.RawMessage `json:"archive,omitempty"`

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
