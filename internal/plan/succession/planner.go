// Package succession decides who leads next. It has no clock and does no I/O: the failover driver fills a [Table] of
// the nodes, asks the [Planner], and carries out the answer.
//
//	Planner.Next       whether a primary resigns, or hands over for its maintenance, a priority or its distance
//	Planner.Target     who takes over in a switchover
//	Planner.Offer      who is offered leadership, through which node, and for how long
//	Planner.Sooner     whether an elected node that is not ready makes way
//	Planner.Keeper     whether an elected node that lacks replication slots makes way
//	Planner.Standby    for which node a leader makes way while its database starts
//	Planner.Founder    for which nearer node the first leader of a cluster makes way
//	Table.RestartRisk  whether a node can be restarted
//
// All of them read one table, one [Memory] of failures, one order of the candidates (Planner.Best) and one
// prediction of a ballot (Table.wins). No safety rule depends on them, because every successor holds a real ballot.
//
// The transcripts and the model are with those of the other planners, in internal/plan.
package succession

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Planner decides who leads next. The zero value is ready for use. It is not safe for concurrent use.
type Planner struct {
	Memory
	stalled, preferred streak
	proposed           streak // what preferred was at the last Prefer
}

// Best returns the first of some nodes in the order of succession, NoNode if there are none. Nodes that have not taken
// an offer take turns, because what the table says of them may be wrong. The target of a switchover gets no turn: one
// that receives no WAL fails before its offer, and would be chosen again and again.
//
// A switchover prefers a node that has the replication slots. A failover leaves that to Keeper, which knows whose WAL
// is new enough.
func (p *Planner) Best(t Table, among []protocol.NodeID) protocol.NodeID {
	if len(among) == 0 {
		return protocol.NoNode
	}
	rivals, switchover := only(only(among, t.ready), t.keepsUp), t.Surveyed && t.Primary == t.Local
	return slices.MinFunc(among, func(a, b protocol.NodeID) int {
		prefer := func(is func(protocol.NodeID) bool) int { return count(is, b) - count(is, a) }
		turn := p.Last(t.Now, a, Offer).Compare(p.Last(t.Now, b, Offer))
		if switchover {
			turn = 0
		}
		return cmp.Or(prefer(t.reachable), turn, prefer(t.ready), prefer(t.able),
			prefer(func(id protocol.NodeID) bool { return !p.backsOff(t.Now, id, Handover) }),
			prefer(func(id protocol.NodeID) bool { return !switchover || !t.Nodes[id].Loses }),
			prefer(func(id protocol.NodeID) bool { return !t.outdone(id, rivals) }),
			t.Nodes[b].Position.Compare(t.Nodes[a].Position),
			prefer(func(id protocol.NodeID) bool { return id == t.Freshest }), cmp.Compare(a, b))
	})
}

// Withheld returns the voters that get no offer now, because each would use an epoch in vain. They have not taken an
// earlier one, and report that they hear no majority. The back-off ends even if that report stays, as it may be wrong.
func (p *Planner) Withheld(t Table) []protocol.NodeID {
	return only(t.Voters, func(id protocol.NodeID) bool { return !t.electable(id) && p.backsOff(t.Now, id, Offer) })
}

// Offerable returns the voters at which an offer can arrive, and which are not withheld.
func (p *Planner) Offerable(t Table) []protocol.NodeID {
	return without(only(t.Voters, t.reachable), p.Withheld(t)...)
}

// Transfer is how leadership is offered.
type Transfer struct {
	// To is the successor, or the node that passes leadership on to it. NoNode leaves the choice to Raft.
	To protocol.NodeID
	// Patient means that the transfer waits while To is sent a snapshot of Raft's log. Turns are short until this
	// node and every other candidate have had one. A snapshot to a node that is gone only hangs.
	Patient bool
}

// Offer plans an offer of leadership to a node, which the memory has noted. For NoNode it chooses and notes one.
func (p *Planner) Offer(t Table, to protocol.NodeID) (Transfer, error) {
	candidates := without(t.Candidates(), p.Withheld(t)...)
	if to == protocol.NoNode {
		switch to = p.Best(t, candidates); {
		case to == protocol.NoNode && len(t.Candidates()) > 0:
			return Transfer{}, errors.New("the other voters that may become primary hear no majority")
		case to == protocol.NoNode:
			return Transfer{}, errors.New("no other voter may become primary")
		case !t.reachable(to) && len(candidates) == len(t.Voters)-1:
			return Transfer{}, nil
		}
		p.Note(t.Now, to, Offer)
	}
	offered := func(id protocol.NodeID) bool { return p.Count(t.Now, id, Offer) > 0 }
	repeated := p.Count(t.Now, to, Offer) > 1 || count(offered, t.Voters...) > 1
	waiting := without(only(candidates, t.reachable), only(candidates, offered)...)
	return Transfer{To: t.route(to), Patient: repeated && len(waiting) == 0 && t.reachable(to)}, nil
}

// Instead returns a node that was named for its data. If that node has not taken an offer, the others get their turns.
func (p *Planner) Instead(t Table, named protocol.NodeID) protocol.NodeID {
	if p.Count(t.Now, named, Offer) == 0 {
		return named
	}
	return p.Best(t, without(append(t.Candidates(), named), p.Withheld(t)...))
}

// Targets returns the nodes that Target needs answers of, for a switchover to a node or to NoNode.
func (t Table) Targets(to protocol.NodeID) ([]protocol.NodeID, error) {
	switch n := t.Nodes[to]; {
	case to == t.Local:
		return nil, fmt.Errorf("node %d is already primary", to)
	case to == protocol.NoNode && len(t.Candidates()) == 0:
		return nil, errors.New("no node to hand over to: no other voter may become primary")
	case to == protocol.NoNode:
		return t.Candidates(), nil
	case !slices.Contains(t.Voters, to):
		return nil, fmt.Errorf("node %d is not a voter of this cluster", to)
	case n.Witness || n.Maintenance:
		return nil, fmt.Errorf("node %d cannot become primary: it is a witness or in maintenance", to)
	case n.Lacks:
		return nil, fmt.Errorf("node %d cannot become primary yet: it may lack acknowledged writes; `aiondb-ha status` "+
			"shows when it has them", to)
	}
	return []protocol.NodeID{to}, nil
}

// Target returns the best of the surveyed targets that is ready. Its position cannot lose the ballot, because it gets
// all writes first. If none is ready, Target returns the best that answers or NoNode, and the cause for each target.
func (p *Planner) Target(t Table, targets []protocol.NodeID) (best protocol.NodeID, causes string) {
	answering := only(targets, t.answered)
	if ready := only(answering, t.ready); len(ready) > 0 {
		return p.Best(t, ready), ""
	}
	for _, id := range answering {
		causes += fmt.Sprintf("; node %d is not ready: %s", id,
			cmp.Or(t.Nodes[id].Obstacle, "it hears too few voters to be elected; check its links"))
	}
	for _, id := range without(targets, answering...) {
		causes += fmt.Sprintf("; node %d %s", id, t.Nodes[id].Silence)
	}
	return p.Best(t, answering), causes
}

// Standby returns the candidate for which a leader makes way while its own database starts, or NoNode. That is one
// whose database has answered a survey, or that another voter finds ready.
func (p *Planner) Standby(t Table) protocol.NodeID {
	running := func(id protocol.NodeID) bool { return t.answered(id) || t.route(id) != id }
	return p.Best(t, without(only(t.Candidates(), running), p.Withheld(t)...))
}

// Unready returns the voters that the ballot of this ready node passes over, after the primacy of previous. There
// are none unless the others are a majority, because the ballot would wait for grants that do not come.
func (t Table) Unready(previous protocol.NodeID) []protocol.NodeID {
	unready := only(without(t.Voters, t.Local), func(id protocol.NodeID) bool { return t.Nodes[id].Obstacle != "" })
	if 1+len(without(t.Alive(), append(unready, t.Local, previous)...)) < t.majority() {
		return nil
	}
	return unready
}

// Rivals returns the nodes that Sooner needs answers of. There are none unless a candidate is ready.
func (t Table) Rivals(previous protocol.NodeID) []protocol.NodeID {
	if count(t.ready, without(t.Candidates(), previous)...) == 0 {
		return nil
	}
	return without(t.Alive(), t.Local, previous)
}

// Sooner returns a surveyed node that is ready and would win its ballot, or NoNode.
func (p *Planner) Sooner(t Table) protocol.NodeID {
	return p.Best(t, only(t.Candidates(), func(id protocol.NodeID) bool {
		return t.answered(id) && t.ready(id) && t.wins(id)
	}))
}

// keepers returns the ready candidates that have more replication slots than this node. An operator's choice stands:
// that switchover has waited for the slots, so another node can only have the copy of a dropped one besides.
func (t Table) keepers(previous protocol.NodeID) []protocol.NodeID {
	return only(without(t.Candidates(), previous), func(id protocol.NodeID) bool {
		return !t.Chosen && t.ready(id) && t.Nodes[id].Slots > t.Nodes[t.Local].Slots
	})
}

// KeeperRivals returns the nodes that Keeper needs answers of, none unless this node lacks a slot. The previous primary
// is among them, because its report tells of an operator's choice.
func (t Table) KeeperRivals(previous protocol.NodeID) []protocol.NodeID {
	if len(t.keepers(previous)) == 0 {
		return nil
	}
	return without(t.Alive(), t.Local)
}

// Keeper returns a surveyed node that has more replication slots than this one and would win its ballot, or NoNode.
func (p *Planner) Keeper(t Table, previous protocol.NodeID) protocol.NodeID {
	return p.Best(t, only(only(t.keepers(previous), t.answered), t.wins))
}

// RestartRisk returns why no node should be restarted now, and the only node to which that applies, if there is one.
// A restart is a short loss of one node. Writes go on if all others can replace it, and are near enough for that.
func (t Table) RestartRisk() (risk string, of protocol.NodeID) {
	var fault, caveat string
	for _, id := range append(slices.Clone(t.Voters), t.Local) { // a node without a vote knows its own caveat
		fault, caveat = cmp.Or(fault, t.Nodes[id].Fault), cmp.Or(caveat, t.Nodes[id].Caveat)
	}
	t.Local = t.Primary // the successors are those of the primary, whichever node asks
	others := only(without(t.Voters, t.Primary), func(id protocol.NodeID) bool { return !t.Nodes[id].Witness })
	var stranded string
	for _, id := range without(t.Voters, t.Primary) {
		stranded = cmp.Or(stranded, t.stranded(id))
	}
	switch {
	case t.Primary == protocol.NoNode:
		return "there is no primary", protocol.NoNode
	case fault != "":
		return fault, protocol.NoNode
	case len(t.Voters)-1 < t.majority():
		return fmt.Sprintf("writes would stop, because they need %d of %d voters", t.majority(), len(t.Voters)),
			protocol.NoNode
	case caveat != "":
		return caveat, protocol.NoNode
	case stranded != "":
		return stranded, protocol.NoNode
	case t.Paused:
		return "failover is paused", t.Primary
	case t.stranded(t.Primary) != "":
		return t.stranded(t.Primary), t.Primary
	case len(t.Candidates()) > 0 || len(others) == 0:
		return "", protocol.NoNode
	case count(func(id protocol.NodeID) bool { return t.Nodes[id].Maintenance }, others...) == len(others):
		return "all other nodes with data are in maintenance", t.Primary
	}
	return "no other node has every acknowledged write yet", t.Primary
}
