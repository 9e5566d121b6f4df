package stream

import (
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The world of the model has three nodes, each with a server. The nodes decide with the package decide, and run the
// stages of the relay's fence. The election, the servers and the effects of each step are modelled. Any event can come
// between two others. A sender outlives its receiver, as if the network had lost the close.

// wal has a byte for each record: its epoch.
type wal string

func (l wal) epoch() int8 {
	if l == "" {
		return 0
	}
	return int8(l[len(l)-1])
}

func (l wal) has(part wal) bool { return strings.HasPrefix(string(l), string(part)) }

func (l wal) beats(other wal) bool {
	return l.epoch() > other.epoch() || l.epoch() == other.epoch() && len(l) > len(other)
}

type receiverState int8

const (
	noReceiver     receiverState = iota
	withRelayFile                // it has read the service file, and connects to the relay
	withDirectFile               // the same; it would go on to the primary
	parked                       // the relay keeps its connection until there is a primary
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

// route leads to one start of the server of a primary.
type route struct {
	node         protocol.NodeID
	epoch, start int8
}

// disk is what survives all crashes.
type disk struct {
	wal               wal
	floor             int8
	standby, withheld bool
	confirmed         int8  // the records that a quorum had in the node's last primacy
	service           route // not zero: the service file leads to a primary
	noSocket          bool

	rejoining, spare bool
	had, source      int8 // see rejoin
}

// memory is what a crash of the node loses.
type memory struct {
	target                 route
	fork                   wal // of target
	established, impatient bool
	refused                bool // target has removed WAL that this node needs

	leads      route // the relay
	counted    bool
	stagesLeft int8
	wantsMove  bool
	move       moveState
	seat       route
	moveStale  bool // the relay has changed since the move began

	cutting decide.Step
	crashed bool

	elected                     bool
	primacy                     int8
	serving, handingOver, unfit bool
	failures                    int8
	turn                        decide.Absence
}

// server is what ends with the postmaster.
type server struct {
	running, primary, told bool
	lags, stuck            bool // the replay
	outdated               bool // it counts by an old write quorum
	lastReceiver           bool // its node is dead, so it starts no other
	idle                   bool
	senders                [3]struct{ relayed, direct, flushed int8 } // that count
}

// walReceiver can outlive its postmaster and its node.
type walReceiver struct {
	state    receiverState
	from     route
	known    bool // the relay controls it
	misfiled bool // the relay takes its stream for one of the next epoch
	attached bool // its sender runs
	counts   bool
	doomed   bool // it exits unless it hangs
	hung     bool
	looks    int8
}

type node struct {
	id   protocol.NodeID
	dead bool
	disk
	memory
	server
	receiver walReceiver
	starts   int8

	// For the checks:
	fenced int8 // the highest epoch for which a fence has returned
	led    int8 // the last epoch of its server as a primary
	away   bool // it has the turn
	voted  bool
	vote   wal
}

type world struct {
	nodes       [3]node
	epoch       int8
	open        bool  // the ballot of that epoch
	primary     route // the last winner
	fork        wal
	established bool
	relayOnly   bool // the setting

	edited       bool // somebody has written a service file, so a node may count twice
	acked, shown wal
	violation    string
}

// model is a world under rules.
type model struct {
	world
	*rules
}

var everybody = protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3}, nil)

// newWorld returns a cluster whose replicas stream from node 1 through their relays.
func newWorld() world {
	first := route{node: 1, epoch: 1}
	w := world{epoch: 1, primary: first, established: true, acked: "\x01"}
	for i := range w.nodes {
		n := &w.nodes[i]
		n.id, n.wal, n.floor, n.fenced, n.running = protocol.NodeID(i+1), w.acked, 1, 1, true
		if i == 0 {
			n.primary, n.primacy, n.serving, n.led = true, 1, true, 1
			continue
		}
		n.standby, n.target, n.established, n.leads, n.counted = true, first, true, first, true
		n.receiver = walReceiver{state: relayed, from: first, known: true, attached: true, counts: true}
		w.nodes[0].senders[i].relayed, w.nodes[0].senders[i].flushed = 1, 1
	}
	return w
}

func (m *model) node(id protocol.NodeID) *node { return &m.nodes[id-1] }

// other returns a node that is neither of two.
func (m *model) other(a, b *node) *node { return m.node(6 - a.id - b.id) }

func (m *model) forbid(happens bool, violation string) {
	if happens && m.violation == "" {
		m.violation = violation
	}
}

// check looks for the violations that a state shows.
func (m *model) check() {
	for i := range m.nodes {
		n := &m.nodes[i]
		m.forbid(n.receiver.state >= registered && n.receiver.from.epoch < n.fenced,
			"a replica can receive WAL after its fence")
		for _, s := range n.senders {
			m.forbid(s.relayed+s.direct > 1 && !m.edited && !m.onlyFence, "a replica counts twice")
		}
	}
}

const lostAck, lostRead = "an acknowledged commit is lost", "a former primary shows a commit that is lost"

// promise notes that clients rely on some WAL.
func (m *model) promise(kept *wal, l wal, violation string) {
	if !kept.has(l) {
		m.forbid(!l.has(*kept) || l.epoch() < m.primary.epoch && !m.fork.has(l), violation)
		*kept = l
	}
}

// usher returns the node to which a route leads, if that lets a replica in.
func (m *model) usher(to route) *node {
	if to.node == protocol.NoNode {
		return nil
	}
	if p := m.node(to.node); !p.dead && p.primary && p.primacy == to.epoch {
		return p
	}
	return nil
}

// sit is what the usher of p does for each connection of n.
func (m *model) sit(p, n *node, name string) {
	s := &p.senders[n.id-1]
	if s.relayed = 0; m.endsDirect {
		s.direct = 0
	}
	if r := &n.receiver; r.attached && r.from.node == p.id && s.relayed+s.direct == 0 {
		r.attached, r.doomed = false, true
	}
	if p.turn.Node == n.id {
		p.turn.Next = name
	}
}

// The names of the senders of each node.
var relayedNames, directNames = [3]string{"r1", "r2", "r3"}, [3]string{"d1", "d2", "d3"}

// turn returns whether the primary p gives the turn.
func (m *model) turn(p *node, id protocol.NodeID, purpose decide.Purpose) bool {
	senders, own, wanted := p.senders, p.id, protocol.LSN(len(p.wal))
	return decide.Turn(decide.TurnState{Last: p.turn, Serving: p.serving && !p.handingOver, Idle: p.idle,
		Quorum: everybody, Wanted: wanted, Distance: m.distance,
		Flushed: func(id protocol.NodeID) protocol.LSN {
			if s := senders[id-1]; s.relayed+s.direct > 0 {
				return protocol.LSN(s.flushed)
			} else if id == own {
				return wanted
			}
			return 0
		},
		Works: func(name string) bool {
			s := senders[name[1]-'1']
			return name[0] == 'r' && s.relayed > 0 || name[0] == 'd' && s.direct > 0
		}}, id, purpose) == nil
}

// ask returns the primary of a replica if that gives it the turn.
func (m *model) ask(n *node, purpose decide.Purpose) *node {
	p := m.usher(n.target)
	if p == nil || !m.turn(p, n.id, purpose) {
		return nil
	}
	if third := m.other(p, n); p.primacy == m.epoch {
		m.forbid(p.handingOver, "a replica leaves during a handover")
		m.forbid(third.away, "two replicas are away by choice")
		m.forbid(!third.wal.has(p.wal) && (purpose != decide.Move || !p.idle || m.distance != pace.Near),
			"a replica leaves that commits need")
		n.away = true
	}
	p.turn = decide.Absence{Node: n.id}
	return p
}

// point leads the relay to a primary or to none.
func (n *node) point(to route) {
	n.leads, n.moveStale = to, n.move != noMove
}

// open reports whether the relay has a stream.
func (n *node) open() bool { return n.receiver.known && n.receiver.state >= registered }

func (n *node) progress() (p decide.Progress) {
	r := n.receiver
	p.Asking, p.Open, p.Direct = r.known, n.open(), r.known && r.state >= redirected
	p.Working = p.Open && r.state != registered && r.state != redirected
	if p.Open && r.hung && (r.doomed || !p.Direct) {
		p.Silent = pace.MemoryShort // a remedy that comes later does not count
	}
	if p.Direct && (r.hung || r.state == streamsDirect && !r.counts) {
		p.Behind = decide.Flow(decide.StandstillAfter, farAway)
	}
	if n.refused && n.leads == n.target && !p.Working {
		p.Fruitless, p.Refusal = 100, &pgwire.Error{Code: decide.UndefinedFile}
	}
	return p
}

// end is the end of a postmaster. Its receiver may go on, unless the node knows that one.
func (m *model) end(n *node) {
	for i := range m.nodes {
		if r := &m.nodes[i].receiver; r.from.node == n.id && r.state >= registered && r.state != redirected {
			r.attached, r.doomed = false, true
		}
	}
	if n.server = (server{}); n.receiver.known {
		n.receiver = walReceiver{}
	}
	n.point(route{})
}

// stop ends a server with all its processes.
func (m *model) stop(n *node) {
	m.end(n)
	n.receiver = walReceiver{}
}

func (m *model) crash(n *node) {
	m.end(n)
	if n.crashed = !n.dead; n.serving {
		m.endPrimacy(n)
	} else if n.primacy != 0 {
		n.failures, n.unfit = n.failures+1, false
	}
}

func (m *model) endPrimacy(n *node) {
	if n.primacy != 0 {
		m.stop(n)
	}
	n.elected, n.primacy, n.serving, n.handingOver, n.turn = false, 0, false, false, decide.Absence{}
}

// start starts a server as a replica.
func (m *model) start(n *node) {
	m.stop(n)
	n.withheld = n.withheld || decide.Withholds(decide.ReadState{WasPrimary: !n.standby})
	n.standby, n.running, n.lags, n.starts = true, true, true, n.starts+1
	if n.move == noMove {
		n.service = route{}
	}
}

// follow is one round of the follower.
func (m *model) follow(n *node) {
	o := decide.ReplicaState{Usable: true, Rejoining: n.rejoining, Rewound: n.source != 0, Running: n.running,
		Named: n.target.epoch != 0, Established: n.established, Progress: n.progress()}
	o.Stuck, o.RenewDue = n.stuck && (n.lags || !o.Asking), n.outdated && n.established
	o.Complete = n.rejoining && n.running && !n.lags && n.wal.epoch() >= n.source
	if o.Named {
		o.Orphaned = o.Rewound && n.source != n.target.epoch
		if o.Connected = n.leads == n.target && n.counted != n.rejoining; !o.Connected {
			n.point(route{})
			n.receiver.doomed = n.receiver.doomed || o.Open
		}
	}
	if o.Named = o.Named && (n.rejoining || o.Connected || !o.Open); o.Named && !n.rejoining {
		o.OnTimeline, o.MayReplace = n.wal.epoch() == n.target.epoch, n.established || n.impatient
		o.Diverged = !o.Connected && !o.OnTimeline && !n.fork.has(n.wal)
	}
	confirmed := !n.rejoining && n.wal.epoch() == n.led && int(n.confirmed) >= len(n.wal)
	n.withheld = decide.Withholds(decide.ReadState{ReplicaState: o, Withheld: n.withheld,
		Confirmed: func() bool { return confirmed }})
	switch step := decide.Replica(o); step {
	case decide.Renew:
		if m.ask(n, decide.ToLeave(everybody)) != nil {
			m.start(n)
		}
	case decide.Start, decide.Restart:
		m.start(n)
	case decide.Admit:
		n.rejoining, n.spare, n.had, n.source = false, false, 0, 0
	case decide.Connect:
		n.point(n.target)
		n.counted = !n.rejoining
	case decide.Rewind, decide.CopyAgain:
		if m.usher(n.target) == nil {
			return
		}
		if !n.rejoining {
			n.rejoining, n.had = true, n.wal.epoch()
		}
		n.cutting, n.spare = step, n.spare || n.established && n.target.epoch > n.had
		m.stop(n)
	}
}

// cut ends a rewind or a copy. The old data stays if the primary has gone.
func (m *model) cut(n *node) {
	switch p := m.usher(n.target); {
	case p == nil:
	case n.cutting == decide.CopyAgain:
		n.wal, n.source, n.refused, n.standby = p.wal, 0, false, true
	default:
		for n.source = n.target.epoch; !p.wal.has(n.wal); {
			n.wal = n.wal[:len(n.wal)-1]
		}
	}
	n.cutting = ""
}

// tend is one round of the mover.
func (m *model) tend(n *node) {
	o := decide.WayState{Progress: n.progress(), Counted: !n.rejoining && n.wal.epoch() == n.target.epoch,
		Settled: n.established, KeepsUp: !n.lags}
	if m.relayOnly {
		o.Setting = decide.RelayWay
	}
	if o.Distance = m.distance; o.Direct && o.Behind == 0 && !o.Working {
		o.Behind = loginTrips * time.Duration(m.distance)
		step, _ := decide.Way(o)
		m.forbid(step == decide.FallBack, "a direct stream is given up during its login")
	}
	switch step, _ := decide.Way(o); step {
	case decide.GoDirect:
		n.wantsMove = true
	case decide.GoBack:
		n.receiver.doomed = n.receiver.doomed || m.ask(n, decide.ToLeave(everybody)) != nil
	case decide.FallBack:
		n.receiver.doomed = true
	}
}

// promote is one round of the promoter.
func (m *model) promote(n *node) {
	switch decide.Promotion(decide.PromotionState{Running: n.running, Unfit: n.unfit, Ready: n.running && !n.crashed,
		Asking: n.receiver.known, Told: n.told, Primary: n.primary, Stuck: n.stuck, Failures: int(n.failures),
		Standby: n.standby}) {
	case decide.Rest:
		n.serving = true
	case decide.GiveUp, decide.Abandon:
		m.endPrimacy(n)
	case decide.StopServer:
		m.stop(n)
		n.unfit = false
	case decide.Start:
		n.crashed = false
		m.start(n)
	case decide.Promote:
		n.told = true
	}
}

// watch is one look at the receiver.
func (m *model) watch(n *node) {
	r := &n.receiver
	if r.looks++; !decide.Overdue(n.progress(), n.told) {
		r.looks = 0
		return
	}
	h := decide.Hang{Looks: int(r.looks) - 1, Still: int(r.looks) - 1, Work: "none"}
	switch h.Hurry(h.Work, !n.progress().Asking) {
	case decide.Remind:
		r.doomed = true
	case decide.Kill:
		if *r = (walReceiver{}); n.running {
			m.crash(n)
		}
	}
}

// fenceStep runs the next stage of the fence as far as it gets.
func (m *model) fenceStep(n *node) {
	r := &n.receiver
	switch m.stages[len(m.stages)-int(n.stagesLeft)] {
	case awaitMove:
		if n.move != noMove {
			return
		}
	case secureService:
		if n.move == noMove {
			n.service = route{}
		}
	case endStrays:
		if r.state != noReceiver && !r.known {
			r.doomed = true
			return
		}
	case endStreams:
		if n.open() && !r.misfiled {
			if r.doomed = true; r.state < redirected || m.waitsForExit {
				return
			}
		}
	}
	if n.stagesLeft--; n.stagesLeft == 0 {
		n.fenced = n.floor
	}
}

// count makes the voter with the best position primary, if a majority has voted.
func (m *model) count(n *node) {
	for i := range m.nodes {
		winner := &m.nodes[i]
		if winner == n || !winner.voted {
			continue
		}
		if n.vote.beats(winner.vote) {
			winner = n
		}
		m.open, m.primary, m.fork, m.established = false, route{node: winner.id, epoch: m.epoch}, winner.vote, false
		winner.elected = !winner.dead
		m.forbid(!m.fork.has(m.acked), lostAck)
		m.forbid(!m.fork.has(m.shown), lostRead)
	}
}

// flow sends a receiver the next record, if there is one, and its report back.
func (m *model) flow(n *node) {
	p := m.node(n.receiver.from.node)
	if len(n.wal) < len(p.wal) {
		n.wal, n.lags = p.wal[:len(n.wal)+1], n.running
	}
	if !n.receiver.counts {
		return
	}
	p.senders[n.id-1].flushed = int8(len(n.wal))
	if n.wal.epoch() == p.led {
		p.confirmed = max(p.confirmed, int8(len(n.wal)))
		m.established = m.established || p.led == m.primary.epoch
		m.promise(&m.acked, n.wal, lostAck)
	}
}

// attach gives a receiver its sender, unless the primary cannot continue its WAL.
func (m *model) attach(n, p *node, state receiverState, counts bool) {
	r, s := &n.receiver, &p.senders[n.id-1]
	if !p.primary || !p.wal.has(n.wal) || n.refused {
		r.doomed = true
		return
	}
	if r.state, r.attached, r.counts = state, true, counts; !counts {
		return
	}
	if s.flushed, n.away = int8(len(n.wal)), false; state == relayed {
		s.relayed++
	} else {
		s.direct = min(s.direct+1, 2)
	}
}

// whole reports whether the cluster has nothing left to do.
func (m *model) whole() bool {
	p, way := m.node(m.primary.node), streamsDirect
	if m.relayOnly {
		way = relayed
	}
	for i := range m.nodes {
		n, r := &m.nodes[i], m.nodes[i].receiver
		if n != p && (r.state != way || !r.known || !r.attached || !r.counts || r.hung || n.wal != p.wal || n.outdated ||
			n.withheld || n.rejoining) {
			return false
		}
	}
	return !m.open && p.serving && !p.handingOver && m.acked == p.wal
}
