package stream

import (
	"slices"
	"strings"
	"testing"
)

// The model has one replica, which follows the primary of epoch 1, and every order of these events: its receiver
// starts and exits, it moves to a direct stream and back, it is fenced, the relay's socket goes and returns, somebody
// edits the service file, its node dies and starts again beside the old server, and the primary's server starts again
// in epoch 2. A sender outlives its receiver until the usher ends it, as if the network had lost the close.
//
// A fence runs the stages of the relay, in the relay's order, and any other event can come between two of them.

// rules has a switch for each rule of the design.
type rules struct {
	waitsForExit   bool // a fence waits for the exit of a direct receiver: Relay.redirect
	checksFence    bool // no receiver is redirected after a fence: Relay.admitDirect
	restoresFirst  bool // the service file leads to the relay again before a receiver is redirected: Relay.redirect
	startsWorking  bool // a move begins from a stream that has had its seat: Relay.beginMove
	holdsReceivers bool // no relayed stream begins during a move: Relay.register
	seatsFirst     bool // the service file leads to the primary only after the usher has given the seat: Relay.Move
	endsDirect     bool // the usher ends a node's direct sender before it seats that node again: Usher.seat
	namesStart     bool // the name of a direct stream is valid for one start of the server: Names
	lastingSocket  bool // a move leads the receiver to a socket without a file: Relay.Move

	stages    []fenceStage
	onlyFence bool // the search ignores how often the replica counts

	// Faults that can happen:
	socketGoes, nodeRestarts, fileEdited bool
}

type receiverState int8

const (
	noReceiver     receiverState = iota
	withRelayFile                // it has read the service file, and connects to the relay
	withDirectFile               // the same; it would go on to the primary
	registered                   // the relay has passed its first message on
	relayed                      // it streams through the relay
	redirected                   // it connects to the primary
	streamsDirect
)

type moveState int8

const (
	noMove moveState = iota
	asked
	seated
	taken
)

type world struct {
	receiver receiverState
	move     moveState
	armed    bool // the service file leads to the primary
	known    bool // the relay controls the receiver
	misfiled bool // the relay takes its stream for one of the next epoch
	noSocket bool

	fencing      bool // Fence was called
	stagesDone   int
	fenced       bool // Fence has returned
	nodeDead     bool
	lastReceiver bool // the server of a dead node starts no other

	restarted        bool // the primary's server is in epoch 2
	relayedSenders   int8 // that count
	directSenders    int8
	countsUnadmitted bool
}

// sit is what the usher does for each connection of a node.
func (w *world) sit(r rules) {
	w.relayedSenders = 0
	if r.endsDirect {
		w.directSenders = 0
	}
}

type event struct {
	name    string
	enabled func(world, rules) bool
	apply   func(*world, rules)
}

var events = []event{
	{"a receiver starts", func(w world, _ rules) bool { return w.receiver == noReceiver && !w.lastReceiver },
		func(w *world, _ rules) {
			w.receiver, w.lastReceiver = withRelayFile, w.nodeDead
			if w.armed {
				w.receiver = withDirectFile
			}
		}},
	{"the receiver exits", func(w world, _ rules) bool { return w.receiver != noReceiver },
		func(w *world, _ rules) { w.receiver, w.known, w.misfiled = noReceiver, false, false }},
	{"the relay passes the receiver on", func(w world, r rules) bool {
		return w.receiver == withRelayFile && !w.nodeDead && !w.noSocket && !w.fencing &&
			(w.move == noMove || !r.holdsReceivers)
	}, func(w *world, _ rules) { w.receiver, w.known = registered, true }},
	{"the usher seats the relayed stream", func(w world, _ rules) bool { return w.receiver == registered && !w.restarted },
		func(w *world, r rules) {
			w.sit(r)
			w.receiver, w.relayedSenders = relayed, 1
		}},
	{"a move begins", func(w world, r rules) bool {
		return w.move == noMove && !w.nodeDead && !w.fencing && w.known &&
			(w.receiver == relayed || w.receiver == registered && !r.startsWorking)
	}, func(w *world, _ rules) { w.move = asked }},
	{"the usher gives the seat", func(w world, _ rules) bool { return w.move == asked && !w.restarted && !w.nodeDead },
		func(w *world, r rules) {
			w.sit(r)
			w.move = seated
		}},
	{"the service file changes", func(w world, r rules) bool {
		return !w.nodeDead && (w.move == seated || w.move == asked && !r.seatsFirst)
	}, func(w *world, _ rules) { w.armed = true }},
	{"the relay redirects the receiver", func(w world, r rules) bool {
		return w.receiver == withDirectFile && w.findsRelay(r) && (!w.fencing || !r.checksFence) && w.move == seated
	}, func(w *world, r rules) {
		w.receiver, w.known, w.misfiled = redirected, true, w.fencing
		w.move, w.armed = taken, !r.restoresFirst
	}},
	{"the move ends", func(w world, _ rules) bool { return w.move != noMove && !w.nodeDead },
		func(w *world, _ rules) { w.move, w.armed = noMove, false }},
	{"the node dies", func(w world, _ rules) bool { return !w.nodeDead && !w.fenced }, func(w *world, _ rules) {
		w.nodeDead, w.lastReceiver = true, w.receiver != noReceiver
		w.move, w.known, w.fencing, w.stagesDone = noMove, false, false, 0
		if w.receiver == registered || w.receiver == relayed { // it has lost its connection
			w.receiver = noReceiver
		}
	}},
	{"the node starts again", func(w world, r rules) bool { return w.nodeDead && r.nodeRestarts },
		func(w *world, _ rules) { w.nodeDead, w.lastReceiver, w.noSocket, w.armed = false, false, false, false }},
	{"the socket goes or returns", func(_ world, r rules) bool { return r.socketGoes },
		func(w *world, _ rules) { w.noSocket = !w.noSocket }},
	{"somebody edits the service file", func(w world, r rules) bool { return r.fileEdited && !w.fencing },
		func(w *world, _ rules) { w.armed = true }},
	{"the receiver finds no relay", func(w world, r rules) bool {
		return w.receiver == withDirectFile && !w.findsRelay(r)
	}, func(w *world, _ rules) { w.receiver = redirected }},
	{"the receiver reaches the server", func(w world, _ rules) bool { return w.receiver == redirected },
		func(w *world, r rules) {
			w.receiver = streamsDirect
			if !w.restarted || !r.namesStart {
				w.directSenders, w.countsUnadmitted = min(w.directSenders+1, 2), w.restarted
			}
		}},
	{"the server starts again", func(w world, _ rules) bool { return !w.restarted },
		func(w *world, _ rules) { w.restarted, w.relayedSenders, w.directSenders = true, 0, 0 }},
	{"a fence begins", func(w world, _ rules) bool { return !w.fencing && !w.nodeDead },
		func(w *world, _ rules) { w.fencing = true }},
	{"a stage of the fence ends", func(w world, r rules) bool {
		return w.fencing && w.stagesDone < len(r.stages) && w.passes(r.stages[w.stagesDone], r)
	}, func(w *world, r rules) {
		w.armed = w.armed && (r.stages[w.stagesDone] != secureService || w.move != noMove)
		w.stagesDone++
		w.fenced = w.stagesDone == len(r.stages)
	}},
}

// findsRelay reports whether a receiver that would go on to the primary comes to the relay first.
func (w world) findsRelay(r rules) bool { return !w.nodeDead && (!w.noSocket || r.lastingSocket) }

// passes reports whether a stage of the fence has nothing to wait for.
func (w world) passes(stage fenceStage, r rules) bool {
	switch stage {
	case awaitMove:
		return w.move == noMove
	case endStrays:
		return w.receiver == noReceiver || w.known
	case endStreams:
		return !w.known || w.misfiled || w.receiver >= redirected && !r.waitsForExit
	}
	return true
}

func (w world) violation(r rules) string {
	switch {
	case w.relayedSenders+w.directSenders > 1 && !r.onlyFence:
		return "the replica counts twice"
	case w.fenced && w.receiver >= registered:
		return "the replica can receive WAL after its fence"
	case w.countsUnadmitted:
		return "a later epoch counts the replica"
	}
	return ""
}

// search returns the first violation with the events that lead to it, and the states that it has reached.
func search(r rules) (violation string, reached map[world][]string) {
	reached = map[world][]string{{}: nil}
	for queue := []world{{}}; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		if v := from.violation(r); v != "" {
			return v + ": " + strings.Join(reached[from], "; "), reached
		}
		for _, e := range events {
			if to := from; e.enabled(from, r) {
				if e.apply(&to, r); reached[to] == nil && to != (world{}) {
					reached[to], queue = append(slices.Clone(reached[from]), e.name), append(queue, to)
				}
			}
		}
	}
	return "", reached
}

func allRules() rules {
	return rules{true, true, true, true, true, true, true, true, true, fenceStages(), false, true, true, false}
}

func TestModelOfDirectStreams(t *testing.T) {
	all := allRules()
	violation, reached := search(all)
	if violation != "" {
		t.Fatal(violation)
	}
	if reached[world{receiver: streamsDirect, known: true, directSenders: 1}] == nil {
		t.Fatal("no replica streams directly")
	}
	for _, c := range []struct {
		rule *bool
		want string
	}{
		{&all.waitsForExit, "after its fence"}, {&all.checksFence, "after its fence"},
		{&all.restoresFirst, "twice"}, {&all.startsWorking, "twice"}, {&all.lastingSocket, "twice"},
		{&all.holdsReceivers, "twice"}, {&all.seatsFirst, "twice"}, {&all.endsDirect, "twice"},
		{&all.namesStart, "later epoch"},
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
	all := allRules()
	all.onlyFence, all.lastingSocket, all.fileEdited = true, false, true
	if violation, _ := search(all); violation != "" {
		t.Fatal(violation)
	}
	without := func(stage fenceStage) []fenceStage {
		return slices.DeleteFunc(fenceStages(), func(s fenceStage) bool { return s == stage })
	}
	for name, c := range map[string]struct {
		stages                               []fenceStage
		socketGoes, nodeRestarts, fileEdited bool
	}{
		"only the relay's list, and the socket goes":   {without(endStrays), true, false, false},
		"only the relay's list, and the node restarts": {without(endStrays), false, true, false},
		"a move goes on":              {without(awaitMove), true, false, false},
		"the service file is trusted": {without(secureService), true, false, true},
		"the streams go on":           {without(endStreams), false, false, false},
		"the strays end too early": {[]fenceStage{awaitMove, endStrays, secureService, endStreams},
			true, false, true},
	} {
		r := all
		r.stages, r.socketGoes, r.nodeRestarts, r.fileEdited = c.stages, c.socketGoes, c.nodeRestarts, c.fileEdited
		if violation, _ := search(r); !strings.Contains(violation, "after its fence") {
			t.Errorf("%s: the model finds %q", name, violation)
		}
	}
}
