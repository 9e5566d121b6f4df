package proxy

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// readTick is the unit in which silence is counted. It is not timed, because a proxy that was suspended has not
	// listened.
	readTick = 250 * time.Millisecond
	// silenceLimit is how long a replica keeps its sessions if its node is silent, or follows another primary.
	silenceLimit = 2 * time.Second
	// frozenLimit is how long requests wait for a replica whose node, or whose server, answers nothing.
	frozenLimit = 5 * time.Second
	// limitTrips is the number of round trips that is added to each of the two.
	limitTrips = 8
	// forgetLimit is how long errors name a node that is silent.
	forgetLimit = time.Minute
	// steadyTime is how long a server and a link have worked before a session moves only to even out the load.
	steadyTime = 2 * time.Second
	// nearSlack is how much a round trip may exceed one and a half times the shortest, and count as near.
	nearSlack = 5 * time.Millisecond
	// unevenShare is the part of its sessions by which a replica may exceed another.
	unevenShare = 5
	// movesPerTick limits the sessions that leave one server to even out the load.
	movesPerTick = 10
)

// tier orders the servers that take reads. A session gets the first.
type tier uint8

const (
	tierNear tier = iota
	tierFar
	tierPrimary
	tierDelayed  // it replays late on purpose
	tierBehind   // a transaction has waited long for its replay
	tierDoubtful // its stream or a login has just failed
)

// standing says whether a server takes reads. It never changes: a new one replaces it.
type standing struct {
	obstacle string // completes "node 2 ..."; "": it takes reads. Clients see it before their login
	leaving  bool   // idle sessions must go now
	stale    bool   // a new transaction could exceed the bound on lag
	address  string
	// life changes whenever the server may have stopped. The end of a link counts as an operator's only within one.
	life  uint64
	reign context.Context // of the links: it ends if the server is frozen
	open  context.Context // ends with the first obstacle
}

// source is a server for reads: the database of a node as a replica, or the primary of one epoch.
type source struct {
	node     protocol.NodeID
	epoch    protocol.Epoch // of a primary; 0 for a replica
	standing atomic.Pointer[standing]
	peer     atomic.Pointer[peer]
	surplus  atomic.Int32 // sessions that should move to another server
	seen     atomic.Pointer[sighting]
	asking   errand

	// Under reads.mu:
	state    api.ReadState // with the last Visible that was not zero
	heard    time.Time
	doubtful bool
	behind   protocol.Position // see tierBehind; zero when it has got there
	sessions int
	reign    context.Context
	cut      context.CancelFunc // ends reign
	shut     context.CancelFunc // ends standing.open

	// How long the node has been silent, the server has not answered it, it has not followed the primary, and the server
	// has taken reads without delay.
	silent, mute, astray, steady time.Duration
}

// trip returns the round trip to the node, or 0 if it is unknown.
func (s *source) trip() time.Duration {
	if p := s.peer.Load(); p != nil {
		return time.Duration(p.trip.Load())
	}
	return 0
}

func (s *source) extend(limit time.Duration) time.Duration { return limit + limitTrips*s.trip() }

// mark is a position of the primary. What is new in it was committed between since and heard.
type mark struct {
	position     protocol.Position
	since, heard time.Time
}

// sources decides which servers take reads, and which of them a session gets. It has no clock and no I/O.
type sources struct {
	cfg      ReadConfig
	log      hclog.Logger
	replicas map[protocol.NodeID]*source // also the node that is primary
	primary  *source                     // with ReadConfig.Fallback
	lives    uint64

	marks     []mark // of the last MaxLag, and one before
	markEpoch protocol.Epoch
	marked    time.Time     // when the primary last gave its position
	blind     time.Duration // since then
}

// hear records the state of a node, and returns its source.
func (all *sources) hear(p *peer, state api.ReadState, now time.Time) *source {
	s := all.replicas[state.Node]
	if s == nil {
		s = &source{node: state.Node}
		s.seen.Store(new(sighting))
		all.replicas[state.Node] = s
	}
	if state.Visible == (protocol.Position{}) {
		state.Visible = s.state.Visible
	} else if s.mute = 0; state.Primary && state.Epoch >= all.markEpoch {
		all.mark(state, now)
	}
	s.peer.Store(p)
	s.state, s.heard, s.silent, s.doubtful = state, now, 0, false
	s.reach(state.Visible)
	return s
}

// reach records that the replay has got to a position.
func (s *source) reach(visible protocol.Position) {
	if visible.Compare(s.behind) >= 0 {
		s.behind = protocol.Position{}
	}
}

func (all *sources) mark(primary api.ReadState, now time.Time) {
	if n := len(all.marks); n == 0 || all.marks[n-1].position != primary.Visible {
		all.marks = append(all.marks, mark{primary.Visible, all.marked, now})
	}
	for len(all.marks) > 1 && now.Sub(all.marks[1].heard) > all.cfg.MaxLag+frozenLimit {
		all.marks = all.marks[1:]
	}
	all.markEpoch, all.marked, all.blind = primary.Epoch, now, 0
}

// lose records that the stream of a peer has ended.
func (all *sources) lose(p *peer) {
	for _, s := range all.replicas {
		s.doubtful = s.doubtful || s.peer.Load() == p
	}
}

// fail records that a server has not taken a login.
func (all *sources) fail(s *source) {
	next := *s.standing.Load()
	all.lives++
	next.life, s.doubtful, s.steady = all.lives, s.epoch == 0, 0
	s.standing.Store(&next)
}

// tick lets readTick pass. counts has the sessions of each server.
func (all *sources) tick(v *view, counts map[*source]int) {
	// If no API answers, the replicas are not the likely cause.
	listening := slices.ContainsFunc(all.list(), func(s *source) bool {
		return s.epoch == 0 && s.silent < silenceLimit/2 && !s.doubtful
	})
	all.blind += readTick
	for _, s := range all.list() {
		s.sessions, s.steady = counts[s], s.steady+readTick
		if s.epoch != 0 {
			continue
		}
		if listening {
			s.silent, s.mute = s.silent+readTick, s.mute+readTick
		}
		if s.astray += readTick; v.phase != api.PhaseServing || s.state.Epoch >= v.epoch {
			s.astray = 0
		}
		if s.silent > forgetLimit {
			delete(all.replicas, s.node)
		}
	}
	all.balance()
}

func (all *sources) list() []*source {
	list := slices.Collect(maps.Values(all.replicas))
	if all.primary != nil {
		list = append(list, all.primary)
	}
	return list
}

// judge gives each server its standing. It reports whether one has changed, and whether any server takes reads.
// unplaced says that the proxy has acknowledged commits whose position it needs, and does not know.
func (all *sources) judge(v *view, unplaced bool) (changed, open bool) {
	if old := all.primary; all.cfg.Fallback && v.epoch > 0 && (old == nil || old.epoch != v.epoch) {
		if old != nil {
			all.stand(old, standing{obstacle: "is no longer primary", reign: old.reign})
		}
		all.primary = &source{node: v.primary, epoch: v.epoch, reign: v.reign}
	}
	for _, s := range all.list() {
		next := standing{address: v.address}
		switch {
		case s.epoch == 0:
			s.cutIfFrozen()
			next = standing{obstacle: all.obstacle(s, v, unplaced), leaving: s.state.Leaving, address: s.state.Address}
			next.stale = next.obstacle != "" && !next.leaving && !s.leads(v) && all.mayLag(s)
		case v.phase == api.PhaseDraining:
			next.obstacle, next.leaving = "hands over", true
		case v.phase != api.PhaseServing:
			next.obstacle = "does not serve as primary"
		}
		next.reign = s.reign
		changed, open = all.stand(s, next) || changed, open || next.obstacle == ""
	}
	return changed, open
}

// cutIfFrozen ends the links to a replica that answers nothing, because a frozen server closes none.
func (s *source) cutIfFrozen() {
	limit := s.extend(frozenLimit)
	frozen := s.silent > limit || s.mute > limit && s.state.Fault != ""
	if s.reign == nil || s.reign.Err() != nil && !frozen {
		s.reign, s.cut = context.WithCancel(context.Background())
	}
	if frozen {
		s.cut()
	}
}

// obstacle returns why a replica gets no reads, or "".
func (all *sources) obstacle(s *source, v *view, unplaced bool) string {
	limit := s.extend(silenceLimit)
	switch {
	case s.state.Leaving:
		return "stops"
	case s.silent > limit:
		return "does not answer"
	case s.state.Primary || s.leads(v):
		return "is primary"
	case s.state.Fault != "" || s.state.Address == "":
		return "does not serve"
	case s.astray > limit:
		return "does not follow the primary"
	case unplaced && all.blind > limit, all.cfg.MaxLag > 0 && all.blind > max(all.cfg.MaxLag, limit):
		return "cannot be compared with the primary"
	case all.cfg.MaxLag > 0 && all.lags(s):
		return "may lag by more than " + all.cfg.MaxLag.String()
	}
	return ""
}

// leads reports whether the node is the primary of a view. Its own last word may be outdated.
func (s *source) leads(v *view) bool { return s.node == v.primary && v.phase != api.PhaseNone }

// mayLag reports whether a replica is not known to keep the bound on lag.
func (all *sources) mayLag(s *source) bool {
	limit := s.extend(silenceLimit)
	return all.cfg.MaxLag > 0 && (s.silent > limit || all.blind > max(all.cfg.MaxLag, limit) || all.lags(s))
}

// lags reports whether a replica may have lacked a commit older than MaxLag when it gave its position. The first mark
// is of any age, so a replica has to reach that before it gets reads.
func (all *sources) lags(s *source) bool {
	for _, m := range slices.Backward(all.marks) {
		if !m.heard.After(s.heard) && s.heard.Sub(m.since) >= all.cfg.MaxLag {
			return s.state.Visible.Compare(m.position) < 0
		}
	}
	return true
}

// stand completes the standing of a server, and publishes it if it is new.
func (all *sources) stand(s *source, next standing) (changed bool) {
	old := s.standing.Load()
	if next.obstacle != "" {
		s.steady = 0
	}
	if old != nil {
		if next.life, next.open = old.life, old.open; next == *old {
			return false
		}
		s.shut()
	}
	all.lives++
	next.life = all.lives
	if next.open, s.shut = context.WithCancel(context.Background()); next.obstacle != "" {
		s.shut()
	}
	s.standing.Store(&next)
	if s.epoch == 0 {
		all.log.Info("reads", "node", s.node.String(), "state", cmp.Or(next.obstacle, "serves"), "address", next.address,
			"fault", s.state.Fault)
	}
	return true
}

// obstacles says for each node why it gets no reads.
func (all *sources) obstacles() string {
	var reasons []string
	for _, id := range slices.Sorted(maps.Keys(all.replicas)) {
		reasons = append(reasons, "node "+id.String()+" "+cmp.Or(all.replicas[id].standing.Load().obstacle, "serves"))
	}
	return cmp.Or(strings.Join(reasons, ", "), "no node has reported one")
}

// tiers returns the servers that take reads.
func (all *sources) tiers() map[*source]tier {
	tiers := map[*source]tier{}
	var nearest time.Duration
	for _, s := range all.list() {
		switch {
		case s.standing.Load().obstacle != "":
		case s.epoch != 0:
			tiers[s] = tierPrimary
		case s.doubtful:
			tiers[s] = tierDoubtful
		case s.behind != protocol.Position{}:
			tiers[s] = tierBehind
		case s.state.Delayed:
			tiers[s] = tierDelayed
		default:
			if tiers[s] = tierNear; s.trip() > 0 {
				nearest = min(cmp.Or(nearest, s.trip()), s.trip())
			}
		}
	}
	for s, t := range tiers {
		if trip := s.trip(); t == tierNear && nearest > 0 && (trip == 0 || trip > nearest*3/2+nearSlack) {
			tiers[s] = tierFar
		}
	}
	return tiers
}

// pick returns the server of the first tier that has the fewest sessions, or nil. It leaves out those to avoid.
func (all *sources) pick(avoid ...*source) *source {
	tiers := all.tiers()
	maps.DeleteFunc(tiers, func(s *source, _ tier) bool { return slices.Contains(avoid, s) })
	best := first(tiers)
	if best != nil {
		best.sessions++
	}
	return best
}

// first returns the best server. Chance decides a tie, or all proxies with one session would choose the same.
func first(tiers map[*source]tier) *source {
	list := slices.Collect(maps.Keys(tiers))
	if len(list) == 0 {
		return nil
	}
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return slices.MinFunc(list, func(a, b *source) int {
		return cmp.Or(cmp.Compare(tiers[a], tiers[b]), cmp.Compare(a.sessions, b.sessions))
	})
}

// better is pick for a session that can stay where it is. until is the position that it waits for, or zero.
func (all *sources) better(from *source, until protocol.Position) *source {
	tiers := all.tiers()
	for s, t := range tiers { // others may wait there for a later one
		if t == tierBehind && s != from && until != (protocol.Position{}) && s.state.Visible.Compare(until) >= 0 {
			tiers[s] = tierFar
		}
	}
	own, open := tiers[from]
	best := first(tiers)
	if !open || tiers[best] >= tierBehind || tiers[best] == own && best.sessions+1 >= from.sessions {
		return nil
	}
	from.sessions, best.sessions = from.sessions-1, best.sessions+1
	return best
}

// balance sets how many sessions should leave each server, because another is nearer or has fewer. Otherwise a pool
// would stay for good where a rolling restart has left it.
func (all *sources) balance() {
	tiers := all.tiers()
	best := first(tiers)
	for _, s := range all.list() {
		surplus := 0
		switch own, open := tiers[s]; {
		case !open || own >= tierBehind || best.steady < steadyTime:
		case own > tiers[best]:
			surplus = s.sessions
		case s.sessions-best.sessions > s.sessions/unevenShare:
			surplus = (s.sessions - best.sessions) / 2
		}
		s.surplus.Store(int32(min(surplus, movesPerTick)))
	}
}
