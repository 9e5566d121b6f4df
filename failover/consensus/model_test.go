package consensus

import (
	"flag"
	"fmt"
	"math/bits"
	"strings"
	"testing"
)

// The model has Raft's elections and changes of the voters, with the rules that this package adds. Nodes may miss any
// part of the log. Every order of steps is tried within these bounds.
const (
	modelNodes   = 4
	modelTerms   = 3 // at most; see -model.terms
	modelChanges = 2
	modelEntries = modelTerms + modelChanges
)

var lastTerm = flag.Uint("model.terms", modelTerms-1, "how many terms the model of elections explores, up to 3")

// nodeSet has one bit for each node.
type nodeSet uint8

func (s nodeSet) has(node int) bool { return s>>node&1 == 1 }

func (s nodeSet) majorityOf(voters nodeSet) bool {
	return 2*bits.OnesCount8(uint8(s&voters)) > bits.OnesCount8(uint8(voters))
}

// modelEntry is an entry of a log, with the voters that count from there on.
type modelEntry struct {
	term   uint8
	voters nodeSet
}

type modelLog struct {
	entries [modelEntries]modelEntry
	n       uint8
}

func (l modelLog) last() modelEntry { return l.entries[l.n-1] }

func (l modelLog) with(e modelEntry) modelLog {
	l.entries[l.n] = e
	l.n++
	return l
}

func (l modelLog) upTo(n uint8) modelLog {
	clear(l.entries[n:])
	l.n = n
	return l
}

func (l modelLog) contains(part modelLog) bool { return l.n >= part.n && l.upTo(part.n) == part }

func (l modelLog) behind(other modelLog) bool {
	return l.last().term < other.last().term || l.last().term == other.last().term && l.n < other.n
}

// modelRules switches rules off.
type modelRules struct {
	onlyKnownCandidates bool // as in hashicorp/raft; see elections.entitled
	removalSentEarly    bool // as in hashicorp/raft; see replication.withhold
	termSentEarly       bool // the same
	noPreVote           bool
	logsIgnored         bool // by voters
}

type modelState struct {
	terms     [modelNodes]uint8
	logs      [modelNodes]modelLog
	leaders   nodeSet
	committed modelLog
	changes   uint8
}

// support returns the nodes that would vote for a candidate in a term above their own.
func (s modelState) support(candidate int, r modelRules) (votes nodeSet) {
	if !s.logs[candidate].last().voters.has(candidate) {
		return 0 // it does not stand
	}
	for voter, log := range s.logs {
		if (r.logsIgnored || !s.logs[candidate].behind(log)) && (!r.onlyKnownCandidates || log.last().voters.has(candidate)) {
			votes |= 1 << voter
		}
	}
	return votes
}

// removed reports whether a node has no vote by the committed configuration, nor by a later one in its own log.
func (s modelState) removed(node int) bool {
	own := s.logs[node]
	return !s.committed.last().voters.has(node) && !(own.contains(s.committed) && own.last().voters.has(node))
}

// violation returns what is wrong with a state, "" if nothing is.
func (s modelState) violation(r modelRules) string {
	for node, log := range s.logs {
		switch stands := log.last().voters.has(node); {
		case !s.removed(node):
		case s.support(node, r).majorityOf(log.last().voters):
			return fmt.Sprintf("removed node %d can win", node)
		case stands && r.noPreVote: // with pre-votes, only a node that could win raises its term
			return fmt.Sprintf("removed node %d can disturb", node)
		}
	}
	for running := nodeSet(1); running < 1<<modelNodes; running++ {
		if s.isMajority(running) && !s.canElect(running, r) {
			return fmt.Sprintf("the majority %04b elects nobody", running)
		}
	}
	return ""
}

// isMajority reports whether nodes are a majority of the committed voters, and of all voters that may replace those.
func (s modelState) isMajority(nodes nodeSet) bool {
	for node, log := range s.logs {
		if nodes.has(node) && log.contains(s.committed) && !nodes.majorityOf(log.last().voters) {
			return false
		}
	}
	return nodes.majorityOf(s.committed.last().voters)
}

func (s modelState) canElect(running nodeSet, r modelRules) bool {
	for node, log := range s.logs {
		if running.has(node) && (s.support(node, r) & running).majorityOf(log.last().voters) {
			return true
		}
	}
	return false
}

// hear makes a node follow a term.
func (s *modelState) hear(node int, term uint8) {
	s.terms[node], s.leaders = term, s.leaders&^(1<<node)
}

// elections visits each way in which a node can win the next term.
func (s modelState) elections(node int, r modelRules, visit func(modelState)) {
	term, voters, support := s.terms[node]+1, s.logs[node].last().voters, s.support(node, r)
	for votes := nodeSet(1); votes < 1<<modelNodes && uint(term) <= min(*lastTerm, modelTerms); votes++ {
		next, granted := s, votes.has(node) && votes&^(support&voters) == 0 && votes.majorityOf(voters)
		for voter := range modelNodes {
			if votes.has(voter) {
				granted = granted && s.terms[voter] < term
				next.hear(voter, term)
			}
		}
		if granted {
			next.leaders |= 1 << node
			next.logs[node] = s.logs[node].with(modelEntry{term, voters})
			visit(next)
		}
	}
}

// lead visits each step of a leader: it commits, sends a part of its log, or changes the vote of another node.
func (s modelState) lead(leader int, r modelRules, visit func(modelState)) {
	log, term := s.logs[leader], s.terms[leader]
	for n := uint8(1); n <= log.n; n++ {
		part, stored := log.upTo(n), nodeSet(0)
		for node := range modelNodes {
			switch {
			case s.logs[node].contains(part):
				if s.terms[node] == term {
					stored |= 1 << node
				}
			case s.terms[node] > term:
			case log.last().voters.has(node) || !s.withheld(part, r):
				next := s
				next.hear(node, term)
				next.logs[node] = part
				visit(next)
			}
		}
		if part.last().term == term && n > s.committed.n && stored.majorityOf(log.last().voters) {
			next := s
			next.committed = part
			visit(next)
		}
	}
	for node := range modelNodes {
		if node != leader && s.committed == log && s.changes < modelChanges {
			next := s
			next.logs[leader], next.changes = log.with(modelEntry{term, log.last().voters ^ 1<<node}), s.changes+1
			visit(next)
		}
	}
}

// withheld reports whether a node without a vote must not get a log yet.
func (s modelState) withheld(log modelLog, r modelRules) bool {
	for i := s.committed.n; i < log.n; i++ {
		entry, before := log.entries[i], log.entries[i-1]
		if entry.voters != before.voters && !r.removalSentEarly || entry.term != before.term && !r.termSentEarly {
			return true
		}
	}
	return false
}

// explore returns the first violation, and the number of states before it. Node 0 leads at first, among two, three or
// four voters.
func explore(r modelRules) (violation string, states int) {
	seen := map[modelState]bool{}
	var queue []modelState
	visit := func(s modelState) {
		if !seen[s] {
			seen[s], queue = true, append(queue, s)
		}
	}
	for _, voters := range []nodeSet{0b0011, 0b0111, 0b1111} {
		s := modelState{leaders: 1, committed: modelLog{}.with(modelEntry{1, voters})}
		for node := range modelNodes {
			s.terms[node], s.logs[node] = 1, s.committed
		}
		visit(s)
	}
	for ; states < len(queue); states++ {
		s := queue[states]
		if v := s.violation(r); v != "" {
			return fmt.Sprintf("%s: %+v", v, s), states
		}
		for node := range modelNodes {
			if s.elections(node, r, visit); s.leaders.has(node) {
				s.lead(node, r, visit)
			}
		}
	}
	return "", states
}

// Whatever changes its nodes have missed, a running majority can elect. A removed node can neither win nor raise a
// term.
func TestModelOfElections(t *testing.T) {
	violation, states := explore(modelRules{})
	if t.Logf("%d states", states); violation != "" {
		t.Error(violation)
	}
}

func TestEachRuleForElectionsIsNeeded(t *testing.T) {
	for rules, want := range map[modelRules]string{
		{onlyKnownCandidates: true}: "elects nobody",
		{removalSentEarly: true}:    "elects nobody",
		{termSentEarly: true}:       "elects nobody",
		{noPreVote: true}:           "can disturb",
		{logsIgnored: true}:         "can win",
	} {
		if violation, _ := explore(rules); !strings.Contains(violation, want) {
			t.Errorf("%+v: got %q, want %q", rules, violation, want)
		}
	}
}
