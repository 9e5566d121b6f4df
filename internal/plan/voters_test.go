package plan

import (
	"math/bits"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file tries every order of writes, elections and changes of the voters in a cluster of
// five nodes, within the bounds below, and looks for a lost write (I3). The ballots are those
// of package election, and the changes those of Members. Raft takes one step for each. The lease is left out:
// a primary goes on until its own node has promised a later epoch.

const (
	votersNodes   = 5
	votersEpochs  = 3
	votersWrites  = 2
	votersChanges = 2
)

// quorums has the answers of election.IsQuorum for all sets.
var quorums = func() (q [1 << votersNodes][1 << votersNodes]bool) {
	for voters := range set(1 << votersNodes) {
		for yes := range set(1 << votersNodes) {
			q[voters][yes] = election.IsQuorum(voters.ids(), yes.ids())
		}
	}
	return q
}()

// records is a database log. It has the epochs of its records, three bits each, the first one
// lowest.
type records uint16

func (r records) len() int { return (bits.Len16(uint16(r)) + 2) / 3 }

func (r records) add(epoch int) records { return r | records(epoch)<<(3*r.len()) }

func (r records) beginsWith(prefix records) bool { return r&(1<<(3*prefix.len())-1) == prefix }

func (r records) position() protocol.Position {
	if r == 0 {
		return protocol.Position{}
	}
	return protocol.Position{Timeline: protocol.Epoch(r >> (3 * (r.len() - 1))), LSN: protocol.LSN(r.len())}
}

// reign is the primary of one epoch.
type reign struct {
	node   int8
	begun  bool
	active bool // its database accepts writes
	quorum set  // the voters when it was promoted: its database counts by them
	fork   records
	acked  records // what it has acknowledged, with everything before
}

// electorate is a state of the cluster. Epoch e has reigns[e-1].
type electorate struct {
	epoch   int8
	leader  int8 // Raft's
	voters  set
	floors  [votersNodes]int8
	logs    [votersNodes]records
	reigns  [votersEpochs]reign
	writes  int8
	changes int8
}

// promise lets a node promise an epoch. An earlier primary on this node ends.
func (s *electorate) promise(node int, epoch int8) {
	s.floors[node] = epoch
	for e := range epoch - 1 {
		if s.reigns[e].node == int8(node) {
			s.reigns[e].active = false
		}
	}
}

// votersRules are the rules for a change of the voters. A test breaks one of them.
type votersRules struct {
	byTheFirst      bool // databases always count by the first voters, as if a setting named them
	unconfirmed     bool // a primary may change the voters before it has acknowledged a write
	twice           bool // a primary may change the voters again, although it counts by the earlier ones
	withoutFork     bool // a leader may change the voters before it is primary
	several         bool // one change may replace two voters
	moves           bool // no broken rule: the changes are those of a move
	positionIgnored bool // a ballot ignores the positions of the other voters

	held    map[ballot]bool    // the results so far
	planned map[proposer][]set // the answers of the planner so far
	narrator
}

const firstVoters set = 0b00111

// steps calls next with every state that can follow s.
func (r votersRules) steps(s electorate, next func(electorate, string)) {
	for e := range s.epoch {
		p, epoch := s.reigns[e], int(e+1)
		if !p.active {
			continue
		}
		log := s.logs[p.node]
		if s.writes < votersWrites {
			to := s
			to.logs[p.node], to.writes = log.add(epoch), s.writes+1
			next(to, r.say("node %d writes in epoch %d", p.node+1, epoch))
		}
		var have set
		for n := range votersNodes {
			if s.logs[n].beginsWith(log) {
				have |= 1 << n
			}
			if n != int(p.node) && s.floors[n] <= e+1 && s.logs[n] != log {
				to := s
				to.promise(n, e+1)
				to.logs[n] = log
				next(to, r.say("node %d has the log of node %d", n+1, p.node+1))
			}
		}
		quorum := p.quorum
		if r.byTheFirst {
			quorum = firstVoters
		}
		if log != p.acked && log.len() > p.fork.len() && quorums[quorum][have] {
			to := s
			to.reigns[e].acked = log
			next(to, r.say("node %d acknowledges; nodes %v have the log", p.node+1, have))
		}
	}
	r.changes(s, next)
	if s.epoch < votersEpochs {
		for n := range votersNodes {
			if s.voters.has(n) {
				to := s
				to.epoch, to.leader = s.epoch+1, int8(n)
				to.promise(n, to.epoch)
				next(to, r.say("Raft elects node %d in epoch %d", n+1, to.epoch))
			}
		}
	}
	if !s.reigns[s.epoch-1].begun {
		for asked := range set(1 << votersNodes) {
			if asked.has(int(s.leader)) && asked&^s.voters == 0 && quorums[s.voters][asked] {
				r.ballot(s, asked, next)
			}
		}
	}
}

// changes commits the voters that the leader plans, if Consensus.ChangeVoters would.
func (r votersRules) changes(s electorate, next func(electorate, string)) {
	p := s.reigns[s.epoch-1]
	if s.changes == votersChanges || p.begun && (p.acked == 0 && !r.unconfirmed || p.quorum != s.voters && !r.twice) {
		return
	}
	by := proposer{s.voters, s.leader, p.active || r.withoutFork}
	all := r.plan(by)
	if r.several {
		for _, by.voters = range all {
			all = slices.Concat(all, r.plan(by))
		}
	}
	for _, voters := range all {
		to := s
		to.voters, to.changes = voters, s.changes+1
		next(to, r.say("node %d commits the voters %v", s.leader+1, to.voters))
	}
}

// proposer is what a change of the voters depends on.
type proposer struct {
	voters  set
	leader  int8
	primary bool
}

// plan returns the voters after each step that Members allows. Nodes 4 and 5 join, and node 3 leaves. The evidence
// is always sufficient, because no write may depend on it.
func (r votersRules) plan(by proposer) []set {
	all, known := r.planned[by]
	if known {
		return all
	}
	m := Members{View: View{Local: protocol.NodeID(by.leader + 1), Primary: by.primary, Voters: by.voters.ids(),
		Listed: (by.voters | 0b11000).ids()}, Changes: []fsm.MemberChange{
		{NodeID: 3}, {NodeID: 4, Identity: "4", Removed: true}, {NodeID: 5, Identity: "5", Removed: true}}}
	if r.moves { // node 3 stays a member, and node 5 never votes
		m.Changes, m.Listed, m.Move = nil, set(0b11111).ids(), fsm.Move{Voters: ids{1, 2, 4}, Since: 1}
		step, id, _ := m.NextOfMove(Evidence{Index: 1, Answers: Positions{1: {}, 2: {}, 3: {}, 4: {}}},
			map[protocol.NodeID]uint64{1: 1, 2: 1, 3: 1, 4: 1})
		if step == GiveVote || step == TakeVote {
			all = append(all, by.voters^setOf(ids{id}))
		}
	}
	for _, c := range m.Unfinished() {
		switch step, _ := m.Next(c, Evidence{Index: 1, Reached: 1, Answers: Positions{1: {}, 2: {}, 4: {}, 5: {}}}); step {
		case Unlist:
			all = append(all, by.voters&^setOf(ids{c.NodeID}))
		case GiveVote:
			all = append(all, by.voters|setOf(ids{c.NodeID}))
		}
	}
	r.planned[by] = all
	return all
}

// ballot asks some voters. All of them promise the epoch, whatever the result is.
func (r votersRules) ballot(s electorate, asked set, next func(electorate, string)) {
	to := s
	for n := range votersNodes {
		if !asked.has(n) || n == int(s.leader) {
			continue
		}
		if s.floors[n] > s.epoch {
			return
		}
		to.promise(n, s.epoch)
	}
	won := r.wins(ballot{s.voters, asked, s.leader, s.epoch, s.logs})
	if won {
		to.reigns[s.epoch-1] = reign{node: s.leader, begun: true, active: true, quorum: s.voters, fork: s.logs[s.leader]}
	}
	next(to, r.say("node %d asks nodes %v in epoch %d and wins: %v", s.leader+1, asked, s.epoch, won))
}

// ballot is what the result of a ballot depends on.
type ballot struct {
	voters, asked set
	leader, epoch int8
	logs          [votersNodes]records
}

// wins holds a ballot.
func (r votersRules) wins(b ballot) bool {
	if won, known := r.held[b]; known {
		return won
	}
	request := protocol.BallotRequest{Epoch: protocol.Epoch(b.epoch), CandidateID: protocol.NodeID(b.leader + 1),
		Position: b.logs[b.leader].position()}
	now := time.Unix(1, 0)
	held := election.New(election.Config{Local: request.CandidateID, Voters: b.voters.ids(), Epoch: request.Epoch,
		Position: request.Position, Timeout: time.Second}, now)
	for _, id := range b.asked.ids() {
		voter := election.Voter{ID: id, Floor: request.Epoch, PromisedTo: request.CandidateID,
			Position: b.logs[id-1].position()}
		if r.positionIgnored {
			voter.Position = protocol.Position{}
		}
		held.Answer(now, voter.Decide(request))
	}
	r.held[b] = held.Outcome().Result == election.Won
	return r.held[b]
}

// lost reports whether a primary lacks a write that an earlier one has acknowledged.
func (s *electorate) lost() bool {
	for later, p := range s.reigns {
		for _, earlier := range s.reigns[:later] {
			if p.begun && !p.fork.beginsWith(earlier.acked) {
				return true
			}
		}
	}
	return false
}

func (r votersRules) search() (trace []string, states int) {
	r.held, r.planned = map[ballot]bool{}, map[proposer][]set{}
	first := electorate{epoch: 1, voters: firstVoters}
	first.reigns[0] = reign{begun: true, active: true, quorum: firstVoters}
	for n := range votersNodes {
		first.floors[n] = 1
	}
	lost := func(s *electorate) bool {
		r.tracing = s.lost()
		return r.tracing
	}
	return search(first, lost, func(s electorate, next func(electorate, string)) { r.steps(s, next) })
}

//test:long
func TestVoterChangesLoseNoWrite(t *testing.T) {
	trace, states := votersRules{}.search()
	if trace != nil {
		t.Errorf("a write is lost:\n%s", strings.Join(trace, "\n"))
	}
	t.Logf("%d states", states)
}

//test:long
func TestMoveLosesNoWrite(t *testing.T) {
	if trace, _ := (votersRules{moves: true}).search(); trace != nil {
		t.Errorf("a write is lost:\n%s", strings.Join(trace, "\n"))
	}
	if trace, _ := (votersRules{moves: true, byTheFirst: true}).search(); trace == nil {
		t.Error("no write is lost if databases ignore the move, so the model does not move")
	}
}

// Each rule is needed: without it, a write is lost.
//
//test:long
func TestEachRuleForVotersIsNeeded(t *testing.T) {
	for name, r := range map[string]votersRules{
		"databases count by the voters of their promotion":       {byTheFirst: true},
		"the voters change only when a write was acknowledged":   {unconfirmed: true},
		"a primary changes the voters once":                      {twice: true},
		"only a primary changes the voters":                      {withoutFork: true},
		"one voter changes at a time":                            {several: true},
		"a candidate that lacks records of a voter does not win": {positionIgnored: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			trace, states := r.search()
			if trace == nil {
				t.Fatalf("no write is lost without it, in %d states", states)
			}
			t.Logf("%d states\n%s", states, strings.Join(trace, "\n"))
		})
	}
}
