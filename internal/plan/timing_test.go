package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// world is a cluster of three voters. A timing is the number of the command that asked for it. Timings 1 and 2
// have been committed, in revisions 1 and 2, and 2 allows no quorum. Leases are not part of it: the model in
// failover/machine gives each node another length, and has the mutant "waits for its own lease length".
type world struct {
	basis               [3]Basis
	uses                [3]int
	revision            uint64
	committed, commands int
	lastSet             int // the last timing that was set through a quorum
	wasReset            [3]bool
}

const unusable, maxCommands = 2, 5

// rules are the decisions under test.
type rules struct {
	adopts, commits func(Basis, uint64) bool
	survey          bool // a reset replaces the latest revision that any node in reach has
}

func (w world) works() bool {
	usable := 0
	for _, timing := range w.uses {
		if timing != unusable {
			usable++
		}
	}
	return usable >= 2
}

// reset reaches the nodes in a bit set. After a restart, they know only the revisions that they have adopted.
func (r rules) reset(w world, reached int) world {
	w.commands++
	var latest uint64
	for i, b := range w.basis {
		if reached>>i&1 == 1 && r.survey {
			latest = max(latest, b.Revision)
		}
	}
	for i, b := range w.basis {
		if reached>>i&1 == 1 {
			w.basis[i], w.uses[i] = b.AfterReset(latest), w.commands
			w.wasReset[i] = w.wasReset[i] || reached == 7
		}
	}
	return w
}

// automatic returns what the nodes may do next.
func (r rules) automatic(w world) (next []world) {
	for i, b := range w.basis {
		if n := w; w.works() && r.adopts(b, w.revision) {
			n.basis[i], n.uses[i] = Basis{Revision: w.revision}, w.committed
			next = append(next, n)
		}
		if n := w; w.works() && r.commits(b, w.revision) && w.committed != w.uses[i] {
			n.revision, n.committed = w.revision+1, w.uses[i]
			next = append(next, n)
		}
	}
	return next
}

func (r rules) violation(w world) string {
	for i, timing := range w.uses {
		switch {
		case w.wasReset[i] && timing == unusable:
			return "the unusable timing returns"
		case w.committed < w.lastSet:
			return "a later change is undone"
		case w.works() && len(r.automatic(w)) == 0 && timing != w.committed:
			return "the nodes never agree"
		}
	}
	return ""
}

// search visits every state, from the moment at which the first node has adopted the unusable timing.
func (r rules) search() (violation string, states int) {
	queue := []world{{basis: [3]Basis{{Revision: 2}, {Revision: 1}, {Revision: 1}}, uses: [3]int{unusable, 1, 1},
		revision: 2, committed: unusable, commands: 2}}
	seen := map[world]bool{}
	for ; len(queue) > 0 && violation == ""; queue = queue[1:] {
		w := queue[0]
		if seen[w] {
			continue
		}
		seen[w], violation = true, r.violation(w)
		queue = append(queue, r.automatic(w)...)
		for reached := 1; reached <= 7 && w.commands < maxCommands; reached++ {
			queue = append(queue, r.reset(w, reached))
		}
		if w.works() && w.commands < maxCommands {
			w.commands++
			w.revision, w.committed, w.lastSet = w.revision+1, w.commands, w.commands
			queue = append(queue, w)
		}
	}
	return violation, len(seen)
}

// commitsReset reports whether a replica proposes its timing as soon as there is a leader, and no earlier.
func commitsReset(own Basis, revision uint64) bool {
	var r Rollout
	r.Begin(View{}, Timings{Own: own, Revision: revision})
	_, early := r.Next(revision)
	r.Begin(View{}, Timings{Own: own, Revision: revision, HasLeader: true})
	step, due := r.Next(revision)
	return !early && due && step.Do == CommitReset
}

// TestModelOfTimingChanges compares each refusal with the harm that the change could do.
func TestModelOfTimingChanges(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	explore(t, func(r *run) {
		c := TimingChange{Current: s, Wanted: choose(r, "timeout", 199*ms, 200*ms, s, 5*s, 5*s+1),
			Election: choose(r, "election", 15*s, 15*s+1), RoundTrip: choose(r, "round trip", ms, 50*ms),
			Missing: choose(r, "missing", nil, ids{3}), Reset: choose(r, "reset", false, true)}
		slowest := c.RoundTrip
		if c.Missing != nil && !c.Reset { // it may be as far away as the present timing allows
			slowest = c.Current / 4
		}
		noLease := 4*slowest > c.Wanted
		outage := (c.Reset || c.Missing != nil) && max(3*c.Wanted, c.Election) > 15*s
		r.never((c.Refusal() != "") != (noLease || outage), "a harmful change is accepted, or a harmless one refused")
		margin := Advised(c.RoundTrip) - 8*c.RoundTrip
		r.never(margin < 0 || margin >= 50*ms, "the advice has another margin")
	})
}

func TestResetModel(t *testing.T) {
	for name, c := range map[string]struct {
		rules
		want string
	}{
		"as built": {rules{Basis.Adopts, commitsReset, true}, ""},
		"reset yields to the timing that it replaces": {rules{func(b Basis, r uint64) bool { return b.Reset || b.Adopts(r) },
			commitsReset, true}, "the unusable timing returns"},
		"reset without a survey": {rules{Basis.Adopts, commitsReset, false}, "the unusable timing returns"},
		"reset always committed": {rules{Basis.Adopts, func(b Basis, _ uint64) bool { return b.Reset }, true},
			"a later change is undone"},
		"reset never committed": {rules{Basis.Adopts, func(Basis, uint64) bool { return false }, true},
			"the nodes never agree"},
	} {
		got, states := c.search()
		if t.Logf("%s: %d states", name, states); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestResetYieldsOnlyToALaterOrder(t *testing.T) {
	reset := Basis{Revision: 5, Reset: true}
	if b := reset.Over(9, 5); !b.Commits(9) || b.Adopts(9) {
		t.Errorf("it yields to a choice of the cluster: %+v", b)
	}
	if b := reset.Over(9, 7); b.Commits(9) || !b.Adopts(9) {
		t.Errorf("it undoes an order that a choice has followed: %+v", b)
	}
	if b := (Basis{Revision: 5}).Over(9, 5); !b.Adopts(9) {
		t.Errorf("a timing becomes a reset: %+v", b)
	}
}

func TestRefusal(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	down := []protocol.NodeID{3}
	for _, c := range []struct {
		TimingChange
		want string
	}{
		{TimingChange{Current: s, Wanted: 40 * ms, RoundTrip: 60 * ms}, "choose 500ms or more"},
		{TimingChange{Current: 40 * ms, Wanted: 100 * ms, RoundTrip: 60 * ms, Reset: true}, "choose 500ms or more"},
		{TimingChange{Current: s, Wanted: 250 * ms, RoundTrip: 60 * ms}, ""},
		{TimingChange{Current: s, Wanted: 250 * ms, Missing: down}, "before you shorten"},
		{TimingChange{Current: s, Wanted: 2 * s, Missing: down}, ""},
		{TimingChange{Current: s, Wanted: time.Minute, Missing: down}, "at most 5s"},
		{TimingChange{Current: s, Wanted: s, Election: time.Minute, Missing: down}, "at most 15s"},
		{TimingChange{Current: s, Wanted: time.Minute}, ""},
		{TimingChange{Current: s, Wanted: time.Minute, Reset: true}, "at most 5s"},
		{TimingChange{Current: time.Minute, Wanted: s, Missing: down, Reset: true}, ""},
	} {
		if got := c.Refusal(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: %q, want %q", c.TimingChange, got, c.want)
		}
	}
}
