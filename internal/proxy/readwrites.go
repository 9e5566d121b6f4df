package proxy

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file has ReadConfig.OwnWrites. Three steps lead from a commit to a replica that has it:
//
//  1. Each answer of the primary that may acknowledge a commit is counted before the client gets it. A request for
//     reads notes the count.
//  2. The primary's node is asked for its position. The answer covers the count from before the question.
//  3. The replica's node is asked until its replay has got there. The answer covers the links that were open before
//     the question, because a replica that restarts may have replayed less than before.
//
// Sessions share the questions, and none is asked while the count stands still.

const (
	// replayPatience is the part of source.patience that does not depend on the distance.
	replayPatience = 100 * time.Millisecond
	// replayPoll is the time between two looks at the limits of that wait.
	replayPoll = 50 * time.Millisecond
)

// writes knows where in the WAL the commits are that the proxy has acknowledged.
type writes struct {
	acks   atomic.Uint64
	known  atomic.Pointer[covered]
	asking errand
}

// covered says that the commits of so many acks are at or before a position.
type covered struct {
	acks     uint64
	position protocol.Position
}

// unplaced reports whether the position of an acknowledged commit is unknown.
func (w *writes) unplaced() bool { return w.known.Load().acks < w.acks.Load() }

// sighting says that a replica had replayed up to a position, at some time after asked.
type sighting struct {
	asked    time.Time
	position protocol.Position
}

// errand is a question to a node, of which one at a time is under way.
type errand struct {
	mu   sync.Mutex
	done chan struct{} // nil if none is
}

// join runs ask unless the errand is under way. It returns a channel that is closed at its end.
func (e *errand) join(workers *sync.WaitGroup, ask func()) <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.done == nil {
		e.done = make(chan struct{})
		workers.Go(func() {
			ask()
			e.mu.Lock()
			defer e.mu.Unlock()
			close(e.done)
			e.done = nil
		})
	}
	return e.done
}

// ask returns the state of the node of a source. It gives up when life ends, because the node may be frozen.
func (r *reads) ask(life context.Context, src *source, until protocol.Position) (state api.ReadState, ok bool) {
	ctx, cancel := context.WithCancel(r.running)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	p := src.peer.Load()
	node, _ := p.Node.(readNode) // it has sent a state
	state, err := node.Reads(ctx, until)
	if err != nil {
		return state, false
	}
	p.answered(state.Node)
	return state, state.Node == src.node && state.Visible != protocol.Position{}
}

// askPrimary finds a position for the commits that are acknowledged so far.
func (r *reads) askPrimary() <-chan struct{} {
	return r.writes.asking.join(&r.workers, func() {
		acks := r.writes.acks.Load()
		v := r.main.feed.view.Load() // none of them is of a later epoch
		var src *source
		if r.with(func(all *sources) { src = all.replicas[v.primary] }); src != nil {
			if state, ok := r.ask(v.reign, src, protocol.Position{}); ok && state.Primary && state.Epoch >= v.epoch {
				r.writes.known.Store(&covered{acks, state.Visible})
				return
			}
		}
		sleep(v.reign, retryDelay)
	})
}

// askReplica finds out how far a replica has replayed. Its node waits briefly for a position.
func (r *reads) askReplica(src *source, until protocol.Position) <-chan struct{} {
	return src.asking.join(&r.workers, func() {
		asked, v := time.Now(), r.main.feed.view.Load()
		state, ok := r.ask(src.standing.Load().reign, src, until)
		// During a promotion, the position of a primary is ahead of its replay.
		if ok && (!state.Primary || v.primary == src.node && v.epoch == state.Epoch && v.phase == api.PhaseServing) {
			src.seen.Store(&sighting{asked, state.Visible})
			r.with(func(*sources) { src.reach(state.Visible) })
			if !state.Primary || state.Visible.Compare(until) >= 0 {
				return
			}
		}
		sleep(r.running, retryDelay)
	})
}

// demand is what the next message of a session for reads must see. Only ended is not under the session's gate.
type demand struct {
	acks     uint64
	placed   covered     // the first position that has covered acks
	buffered int         // bytes of the client that had arrived when acks was read
	executed bool        // an Execute has no Sync yet
	chains   bool        // a text of the session may have had AND CHAIN
	ended    atomic.Bool // a COMMIT or ROLLBACK was answered since acks was read
}

// noteAnswer runs before the client gets a message of the server.
func (s *session) noteAnswer(kind byte, body []byte) {
	switch r := s.proxy.reads; {
	case r == nil || !r.cfg.OwnWrites:
	case s.reader != nil:
		if kind == 'C' && (bytes.HasPrefix(body, []byte("COMMIT")) || bytes.HasPrefix(body, []byte("ROLLBACK"))) {
			s.reader.ended.Store(true)
		}
	case kind == 'C' || kind == 'Z' || kind == 'E' || kind == 'N' || kind == 'A':
		r.writes.acks.Add(1)
	}
}

// noteRequest raises the demand of a session for reads if a message may begin a transaction. The caller holds the gate.
func (s *session) noteRequest(r *request, size int) {
	d := s.reader
	if d == nil || !s.proxy.reads.cfg.OwnWrites {
		return
	}
	switch r.kind {
	case 'Q', 'P', 'B', 'D', 'E', 'F':
		if d.buffered <= 0 && !s.staysInBlock(r) {
			d.ended.Store(false)
			d.acks, d.buffered = s.proxy.reads.writes.acks.Load(), s.in.Buffered()
		}
	}
	d.buffered = max(0, d.buffered-size)
	d.chains = d.chains || len(r.text) > 0 && (r.cut || mentionsChain(r.text))
	d.executed = r.kind == 'E' || d.executed && r.kind != 'S'
}

// staysInBlock reports whether a message belongs to a transaction whose demand is known. Any statement may end its
// transaction, and COMMIT AND CHAIN begins the next. So that holds only for one whose predecessors are all answered.
func (s *session) staysInBlock(r *request) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	several := r.kind == 'Q' && (r.cut || bytes.ContainsRune(bytes.TrimRight(r.text, "; \t\r\n"), ';'))
	chained := s.reader.chains && s.reader.ended.Load() // ROLLBACK TO has the same answer as ROLLBACK AND CHAIN
	return s.flow.inBlock && s.flow.pending == 0 && !s.reader.executed && !chained && !several
}

// mentionsChain reports whether a text has the letters of CHAIN, in any case.
func mentionsChain(text []byte) bool {
	const word = "chain"
	for i := 0; i+len(word) <= len(text); i++ {
		if text[i]|0x20 == word[0] && bytes.EqualFold(text[i:i+len(word)], []byte(word)) {
			return true
		}
	}
	return false
}

// readyForLogin waits briefly until a server has the commits of a demand, and reports whether it has. A login reads
// roles, databases and their defaults, and a move needs the tables of prepared statements.
func (r *reads) readyForLogin(ctx context.Context, src *source, d *demand) bool {
	if d.acks == 0 || src.epoch != 0 {
		return true
	}
	for !d.place(&r.writes) {
		select {
		case <-r.askPrimary():
		case <-src.standing.Load().open.Done(): // the fallback may be left
			return false
		case <-ctx.Done():
			return false
		}
	}
	until, patience := d.placed.position, time.NewTimer(src.patience())
	defer patience.Stop()
	for src.seen.Load().position.Compare(until) < 0 {
		select {
		case <-r.askReplica(src, until):
		case <-patience.C:
			r.with(func(*sources) { src.behind, src.steady = until, 0 })
			return false
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// patience returns how long a session waits for the replay of a replica before it looks for another.
func (s *source) patience() time.Duration { return replayPatience + 2*s.trip() }

// unreplayed returns the error for a request or a login that has waited for a replica in vain.
func (r *reads) unreplayed(src *source) *sqlError {
	return failure(codeNotNow, "node %s has not replayed the commits before this request within %v, and the request "+
		"was not sent: repeat it, or read from the primary", src.node, r.cfg.Wait)
}

// place reports whether the position of the demand is known.
func (d *demand) place(w *writes) bool {
	if known := w.known.Load(); d.placed.acks < d.acks && known.acks >= d.acks {
		d.placed = *known
	}
	return d.placed.acks >= d.acks
}

// sees reports whether the server of a link is known to meet the demand of the session. The caller holds the gate.
func (s *session) sees(at *seat) bool {
	r, d := s.proxy.reads, s.reader
	switch {
	case d.acks <= at.acks:
		return true
	case at.source.epoch != 0:
		return at.source.epoch >= r.main.feed.view.Load().epoch
	case !d.place(&r.writes):
		return false
	}
	if seen := at.source.seen.Load(); seen.asked.After(at.since) && seen.position.Compare(d.placed.position) >= 0 {
		at.acks = d.placed.acks
	}
	return d.acks <= at.acks
}

// catchUp takes one step toward a server that sees the demand. since is when the session began to wait for a replay.
// The caller holds the gate.
func (s *session) catchUp(ctx context.Context, l *link, idle bool, since *time.Time) *sqlError {
	r, src := s.proxy.reads, l.seat.source
	var answered <-chan struct{}
	switch {
	case src.epoch != 0: // its link is about to end
	case !s.reader.place(&r.writes):
		answered = r.askPrimary()
	case s.sees(l.seat):
		return nil
	default:
		if since.IsZero() {
			*since = time.Now()
		}
		waited, until := time.Since(*since), s.reader.placed.position
		// A session that can fall back waits for the primary instead, as during a handover.
		fallsBack := func() bool { _, can := s.canMove(ctx, l); return can || s.link != l }
		asked := src.seen.Load().asked.After(l.seat.since) // the session may have just moved here
		overdue := waited >= r.cfg.Wait && (asked || time.Since(l.seat.since) >= r.cfg.Wait)
		if overdue && !s.sees(l.seat) && !(r.cfg.Fallback && idle && fallsBack()) {
			return r.unreplayed(src)
		}
		now := time.Now()
		l.seat.waits = cmp.Or(l.seat.waits, now) // a slow move to this replica says nothing about its replay
		if min(waited, now.Sub(l.seat.waits)) > min(src.patience(), r.cfg.Wait/2) {
			r.with(func(*sources) { src.behind, src.steady = until, 0 })
			if idle && s.relocate(ctx, l, until) {
				return nil
			}
		}
		answered = r.askReplica(src, until)
	}
	poll := time.NewTimer(replayPoll)
	defer poll.Stop()
	select {
	case <-answered:
	case <-poll.C:
	case <-ctx.Done():
	}
	return nil
}
