package stream

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// There is one model, in world_test.go and events_test.go, and there are two ways through it. search tries every order
// of the events of one replica's stream. walk takes a long random way through all events of all nodes, then ends the
// faults, and expects a whole cluster.

var walks = flag.Uint64("walks", 1500, "the number of seeds for the model of PostgreSQL")

// rules has the bounds of the model, and a switch for each rule of the relay and the usher.
type rules struct {
	stages         []fenceStage
	waitsForExit   bool // a fence waits for the exit of a direct receiver: Relay.redirect
	checksFence    bool // no receiver is redirected after a fence: Relay.admitDirect
	restoresFirst  bool // the service file leads to the relay again before a receiver is redirected: Relay.redirect
	startsWorking  bool // a move begins from a stream that has had its seat: Relay.beginMove
	holdsReceivers bool // no relayed stream begins during a move: Relay.register
	seatsFirst     bool // the service file leads to the primary only after the usher has given the seat: Relay.Move
	endsDirect     bool // the usher ends a node's direct sender before it seats that node again: Usher.seat
	namesStart     bool // the name of a direct stream is valid for one start of the server: Names
	lastingSocket  bool // a move leads the receiver to a socket without a file: Relay.Move

	onlyFence              bool // it does not matter how often a replica counts
	socketGoes, fileEdited bool
	epochs, restarts       int8
	distance               pace.Distance // between all nodes: pace.Near or farAway
}

const (
	farAway = pace.Distance(300 * time.Millisecond)
	// loginTrips is how many round trips pass until the primary sees the first WAL on a direct stream confirmed.
	loginTrips = 13
)

// shippedRules returns the rules of the product, with the bounds for search. It asks the code for those that it can.
func shippedRules(t *testing.T) rules {
	return rules{stages: fenceStages(), waitsForExit: true, checksFence: true, restoresFirst: true, startsWorking: true,
		holdsReceivers: true, seatsFirst: true, endsDirect: true, lastingSocket: moveOutlastsTheSocket(t),
		namesStart: NewNames(true).Direct(2) != NewNames(true).Direct(2), //nolint:staticcheck // SA4000: two starts
		socketGoes: true, epochs: 2, restarts: 1}
}

// moveOutlastsTheSocket reports whether a receiver finds the relay in a move although the socket's file is gone.
func moveOutlastsTheSocket(t *testing.T) bool {
	m := startMove(t)
	m.seat()
	defer func() {
		m.Raise(t.Context(), 4)
		<-m.ended
	}()
	text, _ := os.ReadFile(m.service.Path)
	os.Remove(socketOf(m.service))
	down, err := net.Dial("unix", pgwire.SocketPath(regexp.MustCompile("host=(.*)").FindStringSubmatch(string(text))[1],
		lastingPort))
	return err == nil && down.Close() == nil
}

// happening is an event at a node.
type happening struct {
	event uint8
	node  uint8
}

// take lets something happen, if it can.
func (m *model) take(h happening) bool {
	e, n := &events[h.event], &m.nodes[h.node]
	if !e.enabled(m, n) {
		return false
	}
	e.apply(m, n)
	m.check()
	return true
}

// happenings returns those that have one of some kinds.
func happenings(kinds kind, nodes ...uint8) (all []happening) {
	for i, e := range events {
		for _, n := range nodes {
			if e.kind&kinds != 0 {
				all = append(all, happening{uint8(i), n})
			}
		}
	}
	return all
}

// story returns the happenings that change something.
func story(r rules, way []happening) string {
	var text strings.Builder
	m := model{newWorld(), &r}
	for _, h := range way {
		if before := m.world; m.take(h) && m.world != before {
			fmt.Fprintf(&text, "\n\tnode %d: %s", h.node+1, events[h.event].name)
		}
	}
	return text.String()
}

// search returns the first violation with the shortest way to it, and the states that it has reached.
func search(r rules) (violation string, reached []world) {
	type link struct {
		from int
		by   happening
	}
	type key struct { // all that these events change, and that matters
		replica              node
		senders              [2]int8
		epoch, primaryStarts int8
	}
	reached, links, seen := []world{newWorld()}, []link{{}}, map[key]bool{}
	m, all := &model{rules: &r}, happenings(local, 1)
	for at := 0; at < len(reached); at++ {
		m.world = reached[at]
		for _, h := range all {
			if !m.take(h) {
				continue
			}
			if m.violation != "" {
				way := []happening{h}
				for ; at > 0; at = links[at].from {
					way = append(way, links[at].by)
				}
				slices.Reverse(way)
				return m.violation + story(r, way), reached
			}
			k, senders := key{replica: m.nodes[1], epoch: m.epoch, primaryStarts: m.nodes[0].starts}, m.nodes[0].senders[1]
			if k.replica.away = false; !r.onlyFence {
				k.senders = [2]int8{senders.relayed, senders.direct}
			}
			if !seen[k] {
				seen[k], reached, links = true, append(reached, m.world), append(links, link{at, h})
			}
			m.world = reached[at]
		}
	}
	return "", reached
}

const (
	walkLength = 10_000 // attempts
	// A cluster without faults is whole after healingRounds of all work. Timeouts come in some of those rounds.
	healingRounds, timeoutEvery = 200, 20
)

// walk returns the violation that a seed finds, or "". It counts what has happened.
func walk(r rules, seed uint64, counts []int) string {
	random, m := rand.New(rand.NewPCG(seed, 0)), &model{newWorld(), &r}
	var urn, way []happening
	// Each seed has some of the faults, and some slow nodes or steps.
	pace := [3]int{1 + random.IntN(3), 1 + random.IntN(3), 1 + random.IntN(3)}
	calm := 4 << random.IntN(3)
	for i, e := range events {
		weight := random.IntN(5) / 3
		if e.kind&work != 0 {
			weight = 1 + calm*min(random.IntN(12), 1)
		}
		for n := range uint8(3) {
			for range weight * pace[n] {
				urn = append(urn, happening{uint8(i), n})
			}
		}
	}
	take := func(h happening) {
		if m.violation == "" && m.take(h) {
			way = append(way, h)
			counts[h.event]++
		}
	}
	for range random.IntN(walkLength) {
		take(urn[random.IntN(len(urn))])
	}
	works, timeouts := happenings(work, 0, 1, 2), happenings(timeout, 0, 1, 2)
	for round := 1; !m.whole() && m.violation == ""; round++ {
		for _, h := range works {
			take(h)
		}
		for _, h := range timeouts {
			if round%timeoutEvery == 0 {
				take(h)
			}
		}
		m.forbid(round == healingRounds, "the cluster does not become whole")
	}
	if m.violation == "" {
		return ""
	}
	return fmt.Sprintf("seed %d: %s%s\n%+v", seed, m.violation, story(r, way), m.world)
}

//test:long
func TestModelOfTheCluster(t *testing.T) {
	r, counts := shippedRules(t), make([]int, len(events))
	r.epochs, r.restarts, r.fileEdited = maxEpoch, 20, true
	for seed := range *walks {
		r.distance = []pace.Distance{pace.Near, pace.Near, farAway}[seed%3]
		if violation := walk(r, seed, counts); violation != "" {
			t.Fatal(violation)
		}
	}
	for i, e := range events {
		if counts[i] == 0 {
			t.Errorf("no seed has the event %q", e.name)
		}
	}
}

//test:long
func TestModelOfDirectStreams(t *testing.T) {
	all := shippedRules(t)
	violation, reached := search(all)
	if violation != "" {
		t.Fatal(violation)
	}
	t.Logf("%d states", len(reached))
	if !slices.ContainsFunc(reached, func(w world) bool { return w.nodes[0].senders[1].direct > 0 }) {
		t.Fatal("no replica streams directly")
	}
	for _, c := range []struct {
		rule *bool
		want string
	}{
		{&all.waitsForExit, "after its fence"}, {&all.checksFence, "after its fence"},
		{&all.restoresFirst, "twice"}, {&all.startsWorking, "twice"}, {&all.lastingSocket, "twice"},
		{&all.holdsReceivers, "twice"}, {&all.seatsFirst, "twice"}, {&all.endsDirect, "twice"},
		{&all.namesStart, "later server"},
	} {
		*c.rule = false
		if violation, _ := search(all); !strings.Contains(violation, c.want) {
			t.Errorf("with %+v the model finds %q, want %q", all, violation, c.want)
		}
		*c.rule = true
	}
}

// The fence holds by itself: also if a receiver misses the relay for any reason, or somebody edits the service file.
func TestModelOfTheFence(t *testing.T) {
	all := shippedRules(t)
	all.onlyFence, all.lastingSocket, all.fileEdited = true, false, true
	violation, reached := search(all)
	if t.Logf("%d states", len(reached)); violation != "" {
		t.Fatal(violation)
	}
}
