package machine

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stimulus is an input of an Orchestrator and the time since the previous one. It is comparable,
// so it can be the key of a map.
type stimulus struct {
	kind   stimulusKind
	after  time.Duration
	epoch  protocol.Epoch
	node   protocol.NodeID
	answer protocol.BallotAnswer
	age    time.Duration // prepared
	lease  time.Duration // prepared
}

type stimulusKind uint8

const (
	gained stimulusKind = iota
	lost
	epochBegun
	prepared // node: the previous primary; answer.Position: this node's position
	ballotAnswered
	ballotUnanswered
	forkCommitted
	tokenAcquired
	promoted
	offered
	failed // epoch: Failed.Floor
	epochSeen
	primaryKnown
	handOver
	tick
)

// String describes a stimulus that a machine receives late.
func (s stimulus) String() string {
	switch s.kind {
	case gained:
		return fmt.Sprintf("it leads in term %d", s.epoch)
	case lost:
		return "it is no longer the leader"
	case epochSeen:
		return fmt.Sprintf("epoch %d of node %d has begun", s.epoch, s.node)
	case primaryKnown:
		return fmt.Sprintf("node %d is primary of epoch %d", s.node, s.epoch)
	case ballotAnswered:
		return fmt.Sprintf("node %d has answered the ballot of epoch %d", s.answer.VoterID, s.answer.Epoch)
	}
	return fmt.Sprintf("(%d)", s.kind)
}

// machineState is one state of a real Orchestrator. Orchestrators that behave in the same way
// share one. It keeps one history of inputs that leads to it, and replays that history to compute a
// transition. The real code computes every transition once.
type machineState struct {
	id      uint32
	local   protocol.NodeID
	floor   protocol.Epoch // when it started
	history []stimulus
	next    map[stimulus]*transition

	// Copied from the Orchestrator.
	wake    time.Duration // after the last input; -1: none
	state   State
	epoch   protocol.Epoch
	blocked string
}

// insists reports whether the machine offers leadership to a node that did not take over before.
func (m *machineState) insists() bool {
	return strings.HasPrefix(m.blocked, "there is no quorum without")
}

// transition is the reaction of the real Orchestrator to one input.
type transition struct {
	to      *machineState
	actions []Action
	awaits  []bool // per action: the machine awaits its answer
	kept    bool   // the machine still awaits the same answer as before
	asking  bool   // the round of ballots is unchanged
}

// machineStates interns the states of all Orchestrators of an exploration.
type machineStates struct {
	timing Timing // without Lease
	leases [nodes]time.Duration
	voters []protocol.NodeID
	alive  []protocol.NodeID
	known  map[string]*machineState
	all    []*machineState
}

var epochStart = time.Unix(1<<30, 0).UTC()

func (ms *machineStates) start(local protocol.NodeID, floor protocol.Epoch) *machineState {
	return ms.intern(&machineState{local: local, floor: floor}, ms.orchestrator(local, floor), time.Time{})
}

func (ms *machineStates) orchestrator(local protocol.NodeID, floor protocol.Epoch) *Orchestrator {
	timing := ms.timing
	timing.Lease = ms.leases[index(local)]
	return New(local, floor, timing)
}

// step returns the transition of m for the input s.
func (ms *machineStates) step(m *machineState, s stimulus) *transition {
	if t := m.next[s]; t != nil {
		return t
	}
	o := ms.orchestrator(m.local, m.floor)
	now := epochStart
	for _, past := range m.history {
		now = now.Add(past.after)
		o.Step(now, ms.input(past, o))
	}
	now = now.Add(s.after)
	awaited, round := o.awaited, o.round
	out := o.Step(now, ms.input(s, o))
	t := &transition{actions: out.Actions, kept: o.awaited == awaited && awaited != 0, asking: o.round == round}
	for _, a := range out.Actions {
		t.awaits = append(t.awaits, o.awaited != 0 && attemptOf(a) == o.awaited)
	}
	history := append(slices.Clip(m.history), s)
	t.to = ms.intern(&machineState{local: m.local, floor: m.floor, history: history}, o, out.Wake)
	m.next[s] = t
	return t
}

func (ms *machineStates) intern(m *machineState, o *Orchestrator, wake time.Time) *machineState {
	now := epochStart
	for _, past := range m.history {
		now = now.Add(past.after)
	}
	key := fmt.Sprintf("%d|%s", m.local, fingerprint(o, now))
	if known := ms.known[key]; known != nil {
		return known
	}
	m.id, m.next = uint32(len(ms.all)), map[stimulus]*transition{}
	m.wake = -1
	if !wake.IsZero() {
		m.wake = max(0, wake.Sub(now))
	}
	status := o.Status()
	m.state, m.epoch, m.blocked = status.State, status.Epoch, status.Blocked
	ms.known[key] = m
	ms.all = append(ms.all, m)
	return m
}

// input returns s as an input of o. An answer carries the attempt or round that o waits for.
func (ms *machineStates) input(s stimulus, o *Orchestrator) Input {
	switch s.kind {
	case gained:
		return LeadershipChanged{Leading: true, Term: uint64(s.epoch)}
	case lost:
		return LeadershipChanged{}
	case epochBegun:
		return EpochBegun{Attempt: o.awaited, Epoch: s.epoch}
	case prepared:
		return Prepared{Attempt: o.awaited, Position: s.answer.Position, Voters: ms.voters, Reachable: ms.alive,
			Age: s.age, Previous: s.node, Lease: s.lease}
	case ballotAnswered:
		return BallotAnswered{Round: o.round, Answer: s.answer}
	case ballotUnanswered:
		return BallotUnanswered{Round: o.round, Node: s.node}
	case forkCommitted:
		return ForkCommitted{Attempt: o.awaited}
	case tokenAcquired:
		return TokenAcquired{Attempt: o.awaited}
	case promoted:
		return DatabasePromoted{Attempt: o.awaited}
	case offered:
		return LeadershipOffered{Attempt: o.awaited}
	case failed:
		return Failed{Attempt: o.awaited, Floor: s.epoch}
	case epochSeen:
		return EpochSeen{Epoch: s.epoch, Node: s.node}
	case primaryKnown:
		return PrimaryKnown{Primary{Epoch: s.epoch, Node: s.node}}
	case handOver:
		return HandOver{Epoch: s.epoch, To: s.node}
	case tick:
		return Tick{}
	}
	panic(fmt.Sprintf("unknown stimulus %d", s.kind))
}

func attemptOf(a Action) uint64 {
	switch a := a.(type) {
	case CommitNoop:
		return a.Attempt
	case Prepare:
		return a.Attempt
	case CommitFork:
		return a.Attempt
	case AcquireToken:
		return a.Attempt
	case Promote:
		return a.Attempt
	case OfferLeadership:
		return a.Attempt
	case NewTerm:
		return a.Attempt
	}
	return 0
}

// fingerprint returns everything in an Orchestrator that can influence its behaviour. It includes
// new fields automatically. It excludes the current time, the numbers of attempts and rounds, and
// texts and times that only go to the journal.
func fingerprint(o *Orchestrator, now time.Time) string {
	c := *o
	c.local, c.timing, c.now, c.actions = 0, Timing{}, time.Time{}, nil
	c.lastAttempt, c.round, c.failedBallots = 0, 0, 0
	c.blocked, c.lastFailure, c.next.why = "", "", ""
	c.account, c.promotion = account{}, account{}
	c.primarySince = time.Time{}      // read only for DatabaseFailed, which is no stimulus
	c.memory = new(succession.Memory) // the machine reads the time of the last offer for a while, and a small count
	for id := range protocol.NodeID(nodes + 1) {
		offers, last := o.memory.Offers(now, id)
		if now.Sub(last) >= o.timing.PassOver {
			last = now.Add(-time.Second)
		}
		for n := 0; n < offers && (n < 2 || o.backoff(n) > o.backoff(n-1)); n++ {
			c.memory.Note(last, id, succession.Offer)
		}
	}
	c.awaited = min(c.awaited, 1)
	c.failures = min(c.failures, maxFailures)
	if c.phase == following { // overwritten before they are read
		c.prepared, c.granted, c.leaseWait, c.released = Prepared{}, nil, fencing.LeaseWait{}, false
	}
	if c.next.do == resumeNothing && c.phase != awaitingLease {
		c.until = time.Time{}
	}
	var b strings.Builder
	writeValue(&b, reflect.ValueOf(c), now)
	return b.String()
}

var timeType = reflect.TypeFor[time.Time]()

func writeValue(b *strings.Builder, v reflect.Value, now time.Time) {
	if v.Type() == timeType {
		writeTime(b, v, now)
		return
	}
	switch v.Kind() {
	case reflect.Bool:
		fmt.Fprintf(b, "%t", v.Bool())
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		fmt.Fprintf(b, "%d", v.Int())
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		fmt.Fprintf(b, "%d", v.Uint())
	case reflect.String:
		b.WriteString(v.String())
	case reflect.Pointer:
		if v.IsNil() {
			b.WriteString("nil")
			return
		}
		writeValue(b, v.Elem(), now)
	case reflect.Slice:
		b.WriteByte('[')
		for i := range v.Len() {
			writeValue(b, v.Index(i), now)
			b.WriteByte(',')
		}
		b.WriteByte(']')
	case reflect.Map:
		var items []string
		for _, k := range v.MapKeys() {
			var item strings.Builder
			writeValue(&item, k, now)
			item.WriteByte(':')
			writeValue(&item, v.MapIndex(k), now)
			items = append(items, item.String())
		}
		slices.Sort(items)
		fmt.Fprintf(b, "%v", items)
	case reflect.Struct:
		b.WriteByte('{')
		for i := range v.NumField() {
			if v.Type().Field(i).Name == "Attempt" {
				continue
			}
			writeValue(b, v.Field(i), now)
			b.WriteByte(',')
		}
		b.WriteByte('}')
	default:
		panic(fmt.Sprintf("an Orchestrator contains a %v: extend writeValue", v.Type()))
	}
}

// writeTime writes the distance between a time and now. Steps of the model's clock take many
// milliseconds, and timers of the machine take nanoseconds. A distance below a microsecond in the
// past is the sum of a few timers, and its exact value makes no difference.
func writeTime(b *strings.Builder, v reflect.Value, now time.Time) {
	var t time.Time
	// Reflection can read the fields of an unexported time.Time, but not the value itself.
	wall, ext := v.Field(0).Uint(), v.Field(1).Int()
	if wall == 0 && ext == 0 {
		b.WriteByte('-')
		return
	}
	const secondsToUnix = 62135596800 // from year 1
	t = time.Unix(ext-secondsToUnix, int64(wall)).UTC()
	switch d := t.Sub(now); {
	case d > time.Microsecond || d < -time.Microsecond:
		fmt.Fprintf(b, "%dms", d.Round(time.Millisecond).Milliseconds())
	case d < 0:
		b.WriteByte('<')
	default:
		fmt.Fprintf(b, "%d", int64(d))
	}
}
