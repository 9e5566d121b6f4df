package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The errors that the relay gives a receiver. After the code 57P03, libpq tries its next host.
var (
	goOn     = fatal("57P03", "aiondb-ha sends this connection on to the primary")
	tryAgain = fatal("08004", "aiondb-ha is moving this replica to another stream, which the next connection gets")
)

func fatal(code, message string) []byte {
	return pgwire.Message('E', []byte("SFATAL\x00VFATAL\x00C"+code+"\x00M"+message+"\x00\x00"))
}

// move is a change from the relayed stream to a direct one. The mutex of the relay guards it.
type move struct {
	change context.Context // of the relay, when the move began
	armed  chan struct{}   // closed when the service file leads to the primary, or the move is over
	taken  chan struct{}   // closed when a stream has got the seat
	over   chan struct{}   // closed when the move no longer changes the service file
	name   string          // of that stream; "": no receiver may take the seat now
	seat   net.Conn        // to the usher
}

// Route returns the keywords and values for libpq that lead to a host and port of the relay and then to the primary,
// for a stream with a name.
type Route func(host, port, name string) []string

// Move replaces the working stream of a node in an epoch by a direct one. Move returns when the receiver is on
// its way. If that stream fails, the next one goes through the relay.
func (r *Relay) Move(ctx context.Context, node protocol.NodeID, epoch protocol.Epoch, route Route) (err error) {
	if err := r.seesReceiver(); err != nil {
		return err
	}
	host, err := r.lasting.open()
	if err != nil {
		return err
	}
	m, primary, err := r.beginMove(epoch)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.endMove(m)) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.change, cancel)()
	distances := r.upstream.Distances
	if m.seat, err = r.upstream.Dial.connect(m.change, primary, distances.To(primary.Node)); err != nil {
		return fmt.Errorf("connect to the primary's node: %w", err)
	}
	name, err := AskTurn(ctx, m.seat, decide.Move, node, epoch, distances.To())
	if err != nil {
		return err
	}
	if err := r.service.leadTo(route(host, strconv.Itoa(lastingPort), name)); err != nil {
		return fmt.Errorf("write %s: %w", r.service.Path, err)
	}
	r.mu.Lock()
	m.name = name
	close(m.armed)
	r.streams.end(func(s *stream) bool { return s.direct == nil })
	r.mu.Unlock()
	select {
	case <-m.taken:
		return nil
	case <-ctx.Done():
		return errors.New("there is another primary")
	case <-time.After(turnLength(pace.Near)): // that is up to this machine
		return errors.New("PostgreSQL has started no WAL receiver in time, because its replay was held up")
	}
}

func (r *Relay) beginMove(epoch protocol.Epoch) (*move, Peer, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.streams {
		switch {
		case s.slotless:
			return nil, Peer{}, errors.New("the primary has refused the slot of this replica")
		case r.moving == nil && r.counted && r.epoch == epoch && s.epoch == epoch && s.direct == nil &&
			r.primary != (Peer{}) && s.working(time.Now()):
			r.moving = &move{change: r.change, armed: make(chan struct{}), taken: make(chan struct{}),
				over: make(chan struct{})}
			return r.moving, r.primary, nil
		}
	}
	return nil, Peer{}, errors.New("the stream was interrupted before its last move")
}

// endMove gives up the seat unless a stream has it, and lets receivers use the relay again.
func (r *Relay) endMove(m *move) error {
	err := r.service.restore()
	r.mu.Lock()
	defer r.mu.Unlock()
	close(m.over)
	if r.moving = nil; !isClosed(m.armed) {
		close(m.armed)
	}
	if m.seat != nil && !isClosed(m.taken) {
		_ = m.seat.Close()
	}
	return err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// directFlow is what only a direct stream has. The mutex of the relay guards it.
type directFlow struct {
	receiver receiverProcess
	began    time.Time
	last     Beat
	behind   time.Time    // since when the beats show WAL that does not arrive; zero: they do not
	beaten   time.Time    // the last beat
	why      string       // see Leave
	reached  protocol.LSN // see Ended
}

// redirect sends a receiver on to the primary, and returns when it has exited. The end of the connection to the usher
// ends the receiver, so a direct stream is fenced like a relayed one.
func (r *Relay) redirect(down *net.UnixConn, hello pgwire.Startup) {
	receiver, err := openProcess(peerOf(down).pid)
	if err != nil {
		return
	}
	defer receiver.close()
	var s *stream
	if r.expects(hello) && r.service.restore() == nil {
		s = r.admitDirect(down, hello, receiver)
	}
	if s == nil {
		_, _ = down.Write(tryAgain) // the connection is closed next
		return
	}
	if _, err := down.Write(goOn); err == nil { // otherwise it has gone, and its process ID may be another's
		var listening sync.WaitGroup
		listening.Go(func() {
			_ = readBeats(s.up, func(b Beat) { r.beat(s, b) }) // the error is the end of the connection
			r.mu.Lock()
			s.ended = time.Now()
			r.mu.Unlock()
			receiver.signal(syscall.SIGTERM)
		})
		receiver.awaitExit()
		_ = s.up.Close()
		listening.Wait()
	}
	_ = s.up.Close()
	r.mu.Lock()
	delete(r.streams, s)
	if s.epoch == r.epoch && r.primary != (Peer{}) {
		r.lastDirect = Ended{At: time.Now(), Lasted: time.Since(s.direct.began), Why: s.direct.why,
			Reached: s.direct.reached}
	}
	r.mu.Unlock()
	close(s.done)
}

// expects reports whether a move waits for a receiver. One that is faster than the move waits for it.
func (r *Relay) expects(hello pgwire.Startup) bool {
	r.mu.Lock()
	m := r.moving
	r.mu.Unlock()
	if m == nil || !Replicates(hello) {
		return false
	}
	<-m.armed
	r.mu.Lock()
	defer r.mu.Unlock()
	return m.name == hello.Get("application_name")
}

// admitDirect adds the stream of a receiver, unless the move is over or the relay has been fenced since it began.
func (r *Relay) admitDirect(down net.Conn, hello pgwire.Startup, receiver receiverProcess) *stream {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.moving
	who, wanted := r.conns[down]
	if !wanted || m == nil || m.name != hello.Get("application_name") || m.change.Err() != nil {
		return nil
	}
	s := &stream{epoch: r.epoch, up: m.seat, done: make(chan struct{}),
		direct: &directFlow{receiver: receiver, began: time.Now()}}
	who.receives = true
	r.streams[s], r.conns[down], m.name = struct{}{}, who, ""
	close(m.taken)
	return s
}

// repeats reports whether the receiver writes WAL that it had before. Meanwhile it reports its former end as flushed.
func (b Beat) repeats() bool { return b.Written < b.Flushed }

// beat notes what the primary's node says about a direct stream.
func (r *Relay) beat(s *stream, b Beat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, d := time.Now(), s.direct
	if now.Sub(d.beaten) > decide.StandstillAfter { // a node was suspended, so nobody has watched the stream
		d.behind = time.Time{}
	}
	first := b.Written != 0 && d.last.Written == 0 // the login is over, but that says nothing about new WAL
	news := !first && !b.repeats() && (b.Written != d.last.Written || b.Flushed != d.last.Flushed)
	if b.Written != 0 && (b.Flushed >= b.Primary || news) {
		s.fed, d.behind = now, time.Time{}
	} else if first || d.behind.IsZero() {
		d.behind = now
	}
	if b.Written != 0 {
		s.advanced, s.flushed = true, b.Flushed
	}
	d.last, d.beaten = b, now
}

// Ended describes the end of a direct stream. The zero value means that there was none.
type Ended struct {
	At     time.Time
	Lasted time.Duration
	Why    string // "": this node has not chosen to end it
	// Reached is how far it had got, if this node gave it up before it had brought new WAL. Otherwise it is 0.
	Reached protocol.LSN
}

// LastDirect returns how the last direct stream from the present primary has ended.
func (r *Relay) LastDirect() Ended {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastDirect
}

// Leave ends a direct stream, so that the next receiver uses the relay.
func (r *Relay) Leave(why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams.end(func(s *stream) bool { return s.direct != nil }) {
		d := s.direct
		if d.why = cmp.Or(d.why, why); d.last.repeats() {
			d.reached = d.last.Written
		}
	}
}

// NoteArrival tells the primary's node that WAL has arrived on a direct stream. During its shutdown, the primary
// has no other sign of progress.
func (r *Relay) NoteArrival() {
	var seat net.Conn
	r.mu.Lock()
	for s := range r.streams {
		if s.direct != nil {
			seat = s.up
		}
	}
	r.mu.Unlock()
	if seat != nil {
		_ = seat.SetWriteDeadline(time.Now().Add(pace.PatienceShort))
		_, _ = seat.Write([]byte{1}) // the reader sees an error too
	}
}

// killDirect ends the direct receivers of a server that has ended.
func (all streams) killDirect() {
	for s := range all {
		if s.direct != nil {
			s.direct.receiver.signal(syscall.SIGKILL)
		}
	}
}
