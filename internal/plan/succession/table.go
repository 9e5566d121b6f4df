package succession

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Table is what one node knows about all nodes at one moment.
type Table struct {
	Now      time.Time
	Local    protocol.NodeID
	Voters   []protocol.NodeID // ascending
	Nodes    map[protocol.NodeID]Node
	Primary  protocol.NodeID // NoNode if there is none
	Epoch    protocol.Epoch
	Paused   bool
	Running  ops.Running          // nil for a driver without a core, which knows only of a pause
	Quorum   protocol.WriteQuorum // what a write needs
	Surveyed bool                 // nodes were asked for their positions

	// What gossip says: the replica with the longest log, a node that claims to be primary, and the last position of
	// a primary. No node that is more than MaxLag behind that may be promoted; 0: there is no limit.
	Freshest, Claimant protocol.NodeID
	Last               protocol.Position
	MaxLag             uint64

	CheckTimeout, BallotTimeout time.Duration
	Pinned                      bool // the cluster does not choose its timeouts

	// Between returns the round trip between two nodes without queues, if it is measured; nil: none is. Firm has the
	// part of the local node's round trips that is surely distance. Distance is that of its write quorum, with queues.
	Between  func(a, b protocol.NodeID) (time.Duration, bool)
	Firm     map[protocol.NodeID]time.Duration
	Distance pace.Distance
	// Upgrading means that a voter runs a version that measures no round trips.
	Upgrading bool

	// The state of the local node. The texts are empty if there is no such fault.
	Promoting, Leased               bool
	Chosen                          bool // an operator's switchover has made it primary
	CannotCommit, Backlog, Recovery string
	// Better has the nodes that have shown that they can serve a part of the data which the local node cannot.
	Better []protocol.NodeID
}

// Node is a row of the table.
type Node struct {
	Witness, Maintenance bool
	Lacks, Complete      bool // it may lack acknowledged writes; a write set says that it has them all
	Priority             int

	Alive bool                     // it has lately shown a sign of life to the local node
	Hears map[protocol.NodeID]Link // the nodes that have just reported to it; nil: unknown

	Obstacle  string    // why it could not serve soon; "": it could, or nothing is known
	CoolsDown bool      // the only obstacle is a recent failure, of which nothing is left
	CatchesUp bool      // it lacks a part of Raft's log, and Raft hands over only to a complete one
	Still     bool      // the log of its database stands still behind that of the local node
	Trails    bool      // that log advances, but is further behind than a round trip explains
	BacksUp   bool      // its database serves a base backup, which a promotion would abort
	Loses     bool      // its promotion would lose something besides commits, such as a replication slot
	Slots     int       // how many replication slots it has that only a primary can pass on
	Resigned  time.Time // the last resignation in its own memory

	Answered bool              // it has told its position
	Position protocol.Position // the lowest one if it has not
	Silence  string            // what it did instead, such as "does not answer in time"

	// Fault is why it could not stand in for a node that restarts. Caveat is such a reason from its own report.
	Fault, Caveat string
}

// Link is what a node knows about another one that it hears.
type Link struct {
	RoundTrip time.Duration
	Ready     bool // the other node could take over
}

// Alive returns the voters that live, this node among them.
func (t Table) Alive() []protocol.NodeID {
	return only(t.Voters, func(id protocol.NodeID) bool { return t.Nodes[id].Alive })
}

func (t Table) majority() int { return election.Quorum(len(t.Voters)) }

// Candidates returns the other voters that may become primary.
func (t Table) Candidates() []protocol.NodeID {
	return only(t.Voters, func(id protocol.NodeID) bool {
		n := t.Nodes[id]
		return id != t.Local && !n.Witness && !n.Maintenance && !n.Lacks
	})
}

func (t Table) answered(id protocol.NodeID) bool { return t.Nodes[id].Answered }

// hears reports whether a node is known to hear another one.
func (t Table) hears(from, to protocol.NodeID) bool {
	_, listed := t.Nodes[from].Hears[to]
	return listed || from == to
}

// linked reports whether a node may hear another one. A node of an older version lives, and sends no reports.
func (t Table) linked(from, to protocol.NodeID) bool {
	return t.hears(from, to) || t.Nodes[from].Hears == nil || t.Nodes[to].Alive && !t.hears(t.Local, to)
}

// route returns the first node on the way to another one. That is a voter that finds it ready if this node does not
// hear it, and otherwise the node itself.
func (t Table) route(to protocol.NodeID) protocol.NodeID {
	for _, between := range t.Voters {
		if !t.hears(t.Local, to) && t.hears(t.Local, between) && t.Nodes[between].Hears[to].Ready {
			return between
		}
	}
	return to
}

func (t Table) direct(id protocol.NodeID) bool { return t.Nodes[id].Alive || t.answered(id) }

func (t Table) reachable(id protocol.NodeID) bool { return t.direct(id) || t.route(id) != id }

// near returns how many of some nodes a node is linked with by a round trip of at most limit. It counts itself.
func (t Table) near(id protocol.NodeID, among []protocol.NodeID, limit time.Duration) int {
	return count(func(other protocol.NodeID) bool {
		return t.linked(id, other) && t.Nodes[id].Hears[other].RoundTrip <= limit
	}, among...)
}

// electable reports whether Raft could elect a node.
func (t Table) electable(id protocol.NodeID) bool {
	return t.near(id, t.Voters, math.MaxInt64) >= t.majority()
}

// keepsLease reports whether a majority answers a node soon enough to renew its lease.
func (t Table) keepsLease(id protocol.NodeID) bool {
	return t.near(id, t.Voters, t.CheckTimeout/2) >= t.majority()
}

// ready reports whether nothing speaks against a node as the next primary.
func (t Table) ready(id protocol.NodeID) bool {
	return t.direct(id) && t.Nodes[id].Obstacle == "" && t.electable(id)
}

// able reports whether a report shows that a node could take over at once. A node that cools down is better than one
// that cannot commit, unless it has resigned itself. Of a node that this one does not hear, the word of another counts.
func (t Table) able(id protocol.NodeID) bool {
	if !t.hears(t.Local, id) {
		return t.route(id) != id
	}
	n := t.Nodes[id]
	return !n.CatchesUp && t.keepsLease(id) && (n.Obstacle == "" || n.CoolsDown && !t.resigned(id))
}

// wins predicts the ballot of a node after a survey. A voter that only the candidate hears counts as a grant: if it
// is ahead, it can take over itself. A candidate that only others hear has the grants of the witnesses.
func (t Table) wins(id protocol.NodeID) bool {
	own := t.Nodes[id]
	grants := func(voter protocol.NodeID) bool {
		if !t.answered(voter) {
			return t.hears(id, voter) && !t.hears(t.Local, voter)
		}
		return t.linked(id, voter) && (own.Complete || t.Nodes[voter].Position.Compare(own.Position) <= 0)
	}
	lag, _ := t.Lag(own.Position)
	return (own.Answered && lag <= t.MaxLag || !own.Answered && t.route(id) != id) &&
		count(grants, t.Voters...) >= t.majority()
}

// Lag returns how many LSNs a position is behind the last primary if there is a limit, and another voter that is known
// to be within that limit, or NoNode.
func (t Table) Lag(at protocol.Position) (lag uint64, closer protocol.NodeID) {
	if t.MaxLag == 0 || at.Timeline > t.Last.Timeline || at.LSN >= t.Last.LSN {
		return 0, protocol.NoNode
	}
	isVoter := func(id protocol.NodeID) bool { return id != t.Local && slices.Contains(t.Voters, id) }
	return uint64(t.Last.LSN - at.LSN), cmp.Or(only([]protocol.NodeID{t.Claimant, t.Freshest}, isVoter)...)
}

func only(all []protocol.NodeID, is func(protocol.NodeID) bool) []protocol.NodeID {
	return slices.DeleteFunc(slices.Clone(all), func(id protocol.NodeID) bool { return !is(id) })
}

func without(all []protocol.NodeID, some ...protocol.NodeID) []protocol.NodeID {
	return only(all, func(id protocol.NodeID) bool { return !slices.Contains(some, id) })
}

func count(is func(protocol.NodeID) bool, among ...protocol.NodeID) int { return len(only(among, is)) }
