package findings

import (
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Snapshot is what a node has observed at one moment.
type Snapshot struct {
	api.Status // without what Tell adds
	Now        time.Time
	Nodes      []api.NodeInfo
	Voters     []protocol.NodeID
	Lost       []protocol.NodeID // the voters that have lost their state directories
	Replaced   []protocol.NodeID // the nodes whose replacement is ordered, and has not begun
	Reports    []Report          // of this node, and of the other voters that have reported lately
	Gossip     []Member          // the other nodes
	Unstarted  []Unstarted
	NonVoters  []Replica
	Timeouts   Timeouts
	Permit     *fsm.Permit // that no promotion has used yet
	Running    ops.Running
	// Noted has what the parts of the node and its embedder have found themselves.
	Noted []Finding

	Failed      bool   // the node has given up its vote, and Halted says why
	Waiting     string // why it takes no part in the cluster yet
	WrongSecret string // a peer that has another cluster secret
}

// Report is what a node has published about itself. The fields are those of core.Readiness.
type Report struct {
	Node                            protocol.NodeID
	At, Since                       time.Time
	Primary, CannotCommit, Resigned bool
	Storage, Restart, Detour        string
	Postponed                       string
	Findings                        []Finding // about its program and its credentials
	Behind                          uint64
	Peers, Closed, Narrow           []protocol.NodeID
	CheckTimeout                    time.Duration
	RoundTrips                      map[protocol.NodeID]time.Duration
	Links                           func(slow time.Duration) map[protocol.NodeID]succession.Link // nil: they are unknown
}

// Member is what gossip knows about another node.
type Member struct {
	NodeID         protocol.NodeID
	Alive          bool
	Seen, Reported time.Time // its last sign of life, and its last report by UDP
}

// Unstarted is the last notice of another node that it could not start.
type Unstarted struct {
	Node    protocol.NodeID
	Cause   string
	Damaged bool
	At      time.Time
}

// Replica is a member with data and without a vote.
type Replica struct {
	Node   protocol.NodeID
	Cut    bool          // it does not answer
	Behind time.Duration // the commits that it lacks
}

// Tell returns the status with its findings, its warnings, and the risk of a restart.
func (s Snapshot) Tell() api.Status {
	all := slices.Concat(s.databases(), s.serverVersions(), s.resignations(), s.reported(), s.detour(), s.links(),
		s.unstarted(), s.silent(), s.Noted, OfCredentials(s.NodeID, s.Credentials, s.Now), s.timing(), s.sites(),
		s.permit(), s.postponed(), s.lostDirectories(), s.rules())
	escalateUpgrade(all)
	told := s.Status
	told.Warnings = append([]string{}, Texts(all)...) // in JSON an empty list, not null
	told.RestartRisk, told.RestartRiskOf = s.restartRisk()
	if s.Failed { // what it knew of the cluster is out of date
		told.Primary, told.PrimaryAddress = protocol.NoNode, ""
	}
	blocked := s.blocked()
	if blocked.Text != "" && s.WrongSecret != "" {
		blocked.Text += fmt.Sprintf("; %s has a different cluster secret: set the same one on all nodes", s.WrongSecret)
	}
	switch told.Blocked = blocked.Text; {
	case s.Halted != "" && !s.Failed:
		told.Findings = Each(NodeHalted, s.NodeID, s.Halted)
	case blocked.Text != "" && !slices.Contains(all, blocked):
		told.Findings = []Finding{blocked}
	}
	told.Findings = append(told.Findings, all...)
	return told
}

// blocked returns why there is no primary, or why this node cannot become one. The text is "" if neither is so.
func (s Snapshot) blocked() Finding {
	recovery, recovers := Find(s.Noted, RecoveryPending)
	switch q := s.Quorum; {
	case s.Failed:
		return New(NodeFailed, s.NodeID, s.Halted)
	case s.Waiting != "":
		f := New(NotJoined, s.NodeID, "this node does not take part in the cluster yet: "+s.Waiting)
		f.Next = s.Waiting // the node knows which command works
		return f
	case recovers:
		return recovery
	case s.Blocked != "" && q.Reachable < q.Needed:
		return New(NoQuorum, protocol.NoNode, fmt.Sprintf("no quorum: %d of %d voters reachable, %d needed; %s",
			q.Reachable, q.Voters, q.Needed, s.Blocked))
	case s.Primary == protocol.NoNode:
		f := New(NoPrimary, protocol.NoNode, s.Blocked)
		if s.Rules.Pause != nil { // no election would help
			f.Next = "run `aiondb-ha resume`"
		} else if advice := s.awaitedCopy(); advice != "" {
			f.Next = advice
		} else if lack, is := Find(s.Noted, DataMissing); is && lack.Severity != info {
			f.Next = fmt.Sprintf("see the finding %s of node %s", DataMissing, lack.Node)
		} else {
			f.Next += endMaintenance(s.Rules, s.Nodes)
		}
		return f
	}
	return New(PromotionBlocked, s.NodeID, s.Blocked)
}
