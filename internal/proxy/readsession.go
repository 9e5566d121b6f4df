package proxy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// readOnlySetting is on in each session for reads, so that a write fails on the primary as on a replica.
	readOnlySetting = "default_transaction_read_only"
	// relocateLimit and limitTrips round trips, twice, limit a move of a session that can stay where it is.
	relocateLimit = time.Second
	// relocatePause follows such a move that has failed.
	relocatePause = 10 * time.Second
)

// seat is the place of a link for reads.
type seat struct {
	source    *source
	since     time.Time     // after the login
	life      atomic.Uint64 // the last standing.life in which the link has worked
	departing atomic.Bool   // see reads.vacate

	// Under session.gate:
	acks  uint64    // the server is known to have the commits of so many
	stays time.Time // until then, the session does not move to even out the load
	bound time.Time // until then, it counts as one that cannot move
	grace time.Time // see lingersAt; zero while the server takes reads
	waits time.Time // when the session first waited for a replay here
	left  bool      // the proxy has closed the link
}

// continues reports whether a server is that of the link, and has gone on since the link last worked.
func (at *seat) continues(src *source, now *standing) bool {
	return !at.left && at.source == src && at.life.Load() == now.life
}

// connectReader is connect for a session for reads.
func (s *session) connectReader(ctx context.Context) (*link, error) {
	r := s.proxy.reads
	if !s.welcomed {
		if s.startup.replicates() {
			return nil, failure(codeUnsupported, "this address leads to any replica: make a replication connection to a "+
				"node, or through the address for the primary")
		}
		maps.DeleteFunc(s.startup.parameters, func(name, _ string) bool { return strings.EqualFold(name, readOnlySetting) })
		s.startup.parameters[readOnlySetting] = "on"
	}
	var last error
	var tried []*source
	var behind *source  // the last one that has lacked a commit
	var since time.Time // when the first has
	needs := demand{acks: r.writes.acks.Load()}
	for pause := firstRetry; ctx.Err() == nil; {
		v, cluster := s.proxy.feed.view.Load(), r.main.feed.view.Load()
		if err := r.impossible(); err != nil {
			return nil, err
		}
		src := s.nextSource(tried)
		if src == nil || r.main.awaitsEngine(cluster) {
			if othersMayAccept(last) {
				return nil, refusal(last, "")
			}
			if behind != nil && !r.cfg.Fallback && time.Since(since) >= r.cfg.Wait {
				return nil, r.unreplayed(behind)
			}
			if s.waiting.begin(); !s.await(ctx, v, pause) {
				break
			}
			tried, behind, pause = nil, nil, min(2*pause, lastRetry)
			continue
		}
		tried = append(tried, src)
		returns := s.link != nil && s.link.seat.continues(src, src.standing.Load())
		if !returns && !r.readyForLogin(ctx, src, &needs) {
			behind, since = src, cmp.Or(since, time.Now())
			continue
		}
		at := src.standing.Load()
		l, err := s.loginAt(ctx, src, at)
		switch {
		case err == nil:
			return l, nil
		case ctx.Err() != nil || at.open.Err() != nil:
		case passes(err):
			r.with(func(all *sources) { all.fail(src) })
			last = err
		case othersMayAccept(err):
			last = err
		default:
			return nil, refusal(err, at.address)
		}
	}
	return nil, r.shortage(last)
}

// othersMayAccept reports whether a login has failed because its server has too many, or because of its certificate.
func othersMayAccept(err error) bool {
	var answer *pgconn.PgError
	return errors.As(err, &answer) && answer.Code == codeTooMany || errors.As(err, new(*tlsFailure))
}

// nextSource returns the server for the next attempt, or nil. A session that has lost its link first tries the same
// server, because only that shows whether an operator has ended it.
func (s *session) nextSource(tried []*source) (src *source) {
	if old := s.link; old != nil && len(tried) == 0 {
		if src = old.seat.source; old.seat.continues(src, src.standing.Load()) {
			return src
		}
	}
	s.proxy.reads.with(func(all *sources) { src = all.pick(tried...) })
	return src
}

// loginAt makes one attempt to log in to a server for reads.
func (s *session) loginAt(ctx context.Context, src *source, at *standing) (*link, error) {
	if at.obstacle != "" {
		return nil, errors.New("node " + src.node.String() + " " + at.obstacle)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(at.open, cancel)() // the server may be frozen
	// Two links of a session have the same epoch only if their server has gone on in between, as with a primary.
	r, epoch := s.proxy.reads, protocol.Epoch(1)
	if old := s.link; old != nil {
		if epoch = old.epoch; !old.seat.continues(src, at) {
			epoch++
		}
	}
	l, err := s.login(ctx, &view{reign: at.reign, replica: src.epoch == 0, resumed: s.proxy.feed.view.Load().resumed,
		belief: belief{epoch: epoch, address: at.address, engine: r.main.feed.view.Load().engine}})
	if err == nil {
		l.seat = &seat{source: src, since: time.Now()}
		l.seat.life.Store(at.life)
	}
	return l, err
}

// steer returns when a session for reads may send a message to its server, has lost that server, or has ended. It moves
// the session if it should. The caller holds the gate.
func (s *session) steer(r *request) {
	if s.reader == nil {
		return
	}
	if at := s.link.seat; at.source.standing.Load().obstacle == "" {
		if at.grace = (time.Time{}); s.sees(at) && !at.isSurplus() {
			return
		}
	}
	ctx, cancel := context.WithDeadline(s.ctx, cmp.Or(r.heldSince, time.Now()).Add(s.proxy.cfg.Wait))
	defer cancel()
	defer s.waiting.end()
	s.setHeld()
	for since := (time.Time{}); ctx.Err() == nil; {
		v := s.proxy.feed.view.Load()
		if s.link.seat.source.standing.Load().obstacle != "" { // only its snapshot tells whether the session lingers
			s.readyToMove(ctx, s.link)
		}
		s.mu.Lock()
		l, gone, idle, pipelined := s.link, s.link.gone(), s.flow.idle(), s.flow.pending > 0 && s.flow.begins(r.kind)
		at := l.seat.source.standing.Load()
		lingers := s.lingersAt(l.seat, at)
		s.mu.Unlock()
		switch {
		case gone:
			l.cut()
			return
		case at.obstacle != "" && (idle && !lingers || pipelined):
			_ = l.out.Flush() // the reader of the link notices a failure
			// Without another server, this one may be the first to return.
			if !idle || !at.leaving && !v.takesLogins() || !s.depart(ctx, l) {
				s.waiting.begin()
				s.await(ctx, v, holdPoll)
			}
		case !s.sees(l.seat):
			_ = l.out.Flush()
			if refusal := s.catchUp(ctx, l, idle, &since); refusal != nil {
				s.refuse(refusal)
			}
		case idle && l.seat.isSurplus() && l.seat.source.surplus.Add(-1) >= 0:
			if s.relocate(ctx, l, protocol.Position{}); s.link == l {
				return
			}
		default:
			return
		}
	}
	var last error
	if !s.reader.place(&s.proxy.reads.writes) {
		last = errors.New("the primary has not said how far its commits reach")
	}
	s.refuse(s.proxy.reads.shortage(last))
}

// lingersAt reports whether a session with a held cursor or an advisory lock may go on at a server that takes no reads,
// like an open transaction. It may for the drain of a stop, and otherwise for lingerLimit. The caller holds the gate
// and mu.
func (s *session) lingersAt(place *seat, now *standing) bool {
	if now.obstacle == "" || now.stale || !s.lingers() {
		return false
	}
	place.grace = cmp.Or(place.grace, time.Now().Add(lingerLimit))
	return now.leaving || time.Now().Before(place.grace)
}

// isSurplus reports whether the session may move to even out the load.
func (at *seat) isSurplus() bool {
	return at.source.surplus.Load() > 0 && time.Since(at.since) > steadyTime && time.Now().After(at.stays)
}

// refuse ends a session whose next message cannot be sent.
func (s *session) refuse(reason *sqlError) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flow.pending > 0 {
		s.interrupt("a later request was refused", reason.message)
	}
	s.endLocked(reason)
}

// readyToMove takes the snapshot of a session that is idle on a link. It returns nil if there is none yet, or the
// session has lost that link. The caller holds the gate.
func (s *session) readyToMove(ctx context.Context, l *link) *snapshot {
	for settled := false; ; settled = true {
		s.mu.Lock()
		if !settled && s.snapshot != nil && s.snapshot.failed && !l.gone() { // the cause may have passed
			s.snapshot = nil
		}
		state, unread := s.snapshot, s.needsSnapshot()
		rests := !s.ended && !s.leaving && s.link == l && !l.gone() && s.flow.idle()
		s.mu.Unlock()
		switch {
		case !rests || unread && settled:
			return nil
		case !unread:
			return state
		}
		s.settle(ctx)
	}
}

// depart gives up the link of an idle session whose server takes no reads. The session then moves like one that has
// lost its link, or ends, or lingers. depart reports false if it has to be called again.
// The caller holds the gate.
func (s *session) depart(ctx context.Context, l *link) bool {
	state, src := s.readyToMove(ctx, l), l.seat.source
	at := src.standing.Load()
	if state == nil || at.obstacle == "" {
		return false
	}
	if state.obstacle != "" {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.lingersAt(l.seat, at) {
			s.interrupt("node "+src.node.String()+" "+at.obstacle+", and the session cannot move because "+state.obstacle, "")
		}
		return true
	}
	l.seat.left = true
	l.leave()
	<-l.closed
	return true
}

// canMove reports whether nothing keeps an idle session on its link. The caller holds the gate.
func (s *session) canMove(ctx context.Context, l *link) (*snapshot, bool) {
	if s.proxy.cfg.ProcessID == CloseForProcessID || time.Now().Before(l.seat.bound) {
		return nil, false
	}
	state := s.readyToMove(ctx, l)
	return state, state != nil && state.obstacle == ""
}

// relocate moves an idle session to a better server, and reports whether it has. Otherwise the session keeps its link.
// until is the position that it waits for, or zero. The caller holds the gate.
func (s *session) relocate(ctx context.Context, old *link, until protocol.Position) bool {
	var src *source
	r := s.proxy.reads
	if r.with(func(all *sources) { src = all.better(old.seat.source, until) }); src == nil {
		return false
	}
	old.seat.stays = time.Now().Add(relocatePause)
	state, can := s.canMove(ctx, old)
	if !can {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*src.extend(relocateLimit))
	defer cancel()
	at := src.standing.Load()
	l, err := s.loginAt(ctx, src, at)
	if err == nil {
		if err = s.adopt(ctx, l, old, state); err == nil {
			s.proxy.metrics.moves.Inc()
			old.leave()
			return true
		}
		l.leave()
	}
	switch {
	case at.open.Err() != nil:
	case ctx.Err() != nil || passes(err) || isTransient(err):
		r.with(func(all *sources) { all.fail(src) })
	default:
		old.seat.bound = old.seat.stays
	}
	return false
}
