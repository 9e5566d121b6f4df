package stream

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// slotRetry is how long a receiver streams without its slot before it asks again. It waits up to twice as long: commits
// would stop if all replicas of a new primary ended their streams together.
var slotRetry = pace.Backoff{First: 3 * time.Second, Most: 10 * time.Minute}

// relayBuffer is the size of each read. The WAL of a busy primary comes in large pieces.
const relayBuffer = 64 << 10

// Upstream is how a relay reaches a primary.
type Upstream struct {
	Dial      Dialer
	Distances *Distances
	Own       OwnWAL // nil: there are no shortcuts
	Trusted   bool   // the primary's node should ask for no password
}

// Relay connects the WAL receiver of this node's server to the primary. The server always
// connects to the relay's socket, whoever the primary is. If there is none, the relay keeps
// the connection open, so that the stream can start as soon as there is one.
type Relay struct {
	socket    *files.Socket
	lasting   lastingSocket
	upstream  Upstream
	service   *Service
	receivers Receivers
	running   sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	fence   protocol.Epoch
	epoch   protocol.Epoch // of the primary
	primary Peer           // zero: none
	counted bool           // the primary may count this node in its write quorum
	streams streams
	conns   map[net.Conn]client // accepted ones
	moving  *move               // nil: none

	// About this primary:
	change     context.Context // ends when epoch or primary change
	changed    context.CancelFunc
	lastDirect Ended
	fruitless  int // see progress
	refusal    *pgwire.Error
	gap        bool // see Progress
	slotRetry  time.Duration
	password   bool // it has asked for one
}

// client is a process that has connected to the relay.
type client struct {
	pid      int // 0: this system does not say
	uid      uint32
	receives bool // it is a WAL receiver, and gets WAL only with the relay's consent
}

// stream is a connection between the WAL receiver and a primary.
type stream struct {
	flow
	epoch protocol.Epoch
	up    net.Conn
	done  chan struct{} // closed when the receiver has closed its connection: it has flushed everything

	short    shortcut
	slotless bool        // see editCommand
	direct   *directFlow // not nil: up carries no WAL, but beats
}

// OpenRelay listens on a Unix socket that belongs to the owner of the service, and makes the service lead there.
func OpenRelay(path string, service *Service, upstream Upstream, receivers Receivers) (*Relay, error) {
	if err := service.Write(); err != nil {
		return nil, err
	}
	socket, err := service.Owner.OpenSocket(path)
	if err != nil {
		return nil, err
	}
	r := &Relay{socket: socket, upstream: upstream, service: service, receivers: receivers, streams: streams{},
		conns: map[net.Conn]client{}}
	r.lasting.owner, r.lasting.take = &service.Owner, r.take
	r.change, r.changed = context.WithCancel(context.Background())
	r.running.Go(func() { socket.Serve(func(c *net.UnixConn) { r.take(c, peerOf(c)) }) })
	return r, nil
}

// Close ends all connections. The server must have ended.
func (r *Relay) Close() {
	r.socket.Close()
	r.lasting.close()
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.Reset()
	r.running.Wait()
}

// take serves a new connection in a goroutine of its own.
func (r *Relay) take(c *net.UnixConn, peer client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		_ = c.Close()
		return
	}
	r.conns[c] = peer
	r.running.Go(func() {
		r.serve(c)
		_ = c.Close()
		r.mu.Lock()
		delete(r.conns, c)
		r.mu.Unlock()
	})
}

// serve waits for a primary, and then copies in both directions until one side closes.
func (r *Relay) serve(down *net.UnixConn) {
	hello, err := pgwire.ReadStartup(down)
	if err != nil {
		return
	}
	if strings.HasPrefix(hello.Get("application_name"), MemberPrefix) { // it has read the service file during a move
		r.redirect(down, hello)
		return
	}
	for attempt := 0; ; attempt++ {
		r.mu.Lock()
		epoch, primary, counted, change, moving := r.epoch, r.primary, r.counted, r.change, r.moving
		pause := time.Duration(min(attempt, 1)+attempt/20+r.fruitless) * pace.RetryUrgent.First
		if r.refusal != nil && r.fruitless == 0 {
			pause += pace.RetryUrgent.Most / 4 // both servers log each refusal
		}
		who, wanted := r.conns[down]
		if wanted = wanted && !r.closed; wanted {
			who.receives = Replicates(hello)
			r.conns[down] = who
		}
		r.mu.Unlock()
		if !wanted || primary == (Peer{}) && !Replicates(hello) {
			return
		}
		if moving != nil && Replicates(hello) { // it has read the service file too early
			<-moving.armed
			_, _ = down.Write(tryAgain) // the connection is closed next
			return
		}
		var due <-chan time.Time
		if primary != (Peer{}) {
			due = time.After(min(pause, pace.RetryUrgent.Most))
		}
		select {
		case <-change.Done():
			attempt = -1
			continue
		case <-due:
		}
		if hasGone(down) { // its login would take the seat from the next receiver
			return
		}
		up, err := r.upstream.Dial.connect(change, primary, r.upstream.Distances.To(primary.Node))
		if err != nil {
			continue
		}
		if !Replicates(hello) {
			copySession(change, down, up, hello)
			return
		}
		if s, ok := r.register(epoch, primary, counted, up); ok {
			if !counted {
				hello = hello.With("application_name", hello.Get("application_name")+uncountedSuffix)
			}
			r.copy(s, down, r.plan(s, primary, hello))
			return
		}
		_ = up.Close()
	}
}

// connect dials a primary until ctx ends. So a dead one does not hold up the connection to its successor.
func (dial Dialer) connect(ctx context.Context, primary Peer, d pace.Distance) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.Answer())
	defer cancel()
	return dial(ctx, primary)
}

// copySession connects the worker that synchronizes slots. It carries no WAL, so no fence waits for it.
func copySession(ctx context.Context, down, up net.Conn, hello pgwire.Startup) {
	defer context.AfterFunc(ctx, func() { _ = up.Close() })()
	_, _ = up.Write(hello.Bytes()) // after an error, the copy ends at once
	Join(down, up)
}

// Reset drops the connections of a server that has ended, and names no primary.
func (r *Relay) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streams.killDirect()
	r.streams.end(everyStream)
	for c := range r.conns {
		_ = c.Close()
	}
	clear(r.conns)
	r.point(r.epoch, Peer{})
}

// slotClause matches the slot in a receiver's command START_REPLICATION.
var slotClause = regexp.MustCompile(` SLOT "\w+"`)

// editCommand leaves the slot out of a command if the primary has refused the last stream. A slot that is
// missing there must not keep this node from confirming commits. The stream then ends after a while.
func (r *Relay) editCommand(s *stream, command []byte) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusal == nil || !slotClause.Match(command) {
		return command
	}
	s.slotless = true
	r.slotRetry = slotRetry.After(r.slotRetry)
	due := time.After(r.slotRetry + rand.N(r.slotRetry)) //nolint:gosec // G404: no secret
	r.running.Go(func() {
		select {
		case <-due:
			_ = s.up.Close()
		case <-s.done:
		}
	})
	return slotClause.ReplaceAll(command, nil)
}

// leavesGap reports whether a command asks for WAL behind some that the replica lacks. The receiver would confirm both.
func (r *Relay) leavesGap(s *stream, command []byte) bool {
	asked, is := parseStart(command)
	if !is || r.upstream.Own == nil || !r.upstream.Own.Gap(asked.timeline, asked.from) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gap = r.gap || !s.short.cut.Load() // a cut stream may be that of an earlier server
	return true
}

// register adds a stream, unless another primary has been named since the connection was
// started, or a move has begun.
func (r *Relay) register(epoch protocol.Epoch, primary Peer, counted bool, up net.Conn) (*stream, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.epoch != epoch || r.primary != primary || r.counted != counted || epoch < r.fence ||
		r.moving != nil {
		return nil, false
	}
	s := &stream{flow: flow{heard: time.Now()}, epoch: epoch, up: up, done: make(chan struct{})}
	r.streams[s] = struct{}{}
	return s, true
}

// plan chooses the shortcuts of a stream, and returns what the primary gets first. After a stream that has achieved
// nothing, the next one takes none.
func (r *Relay) plan(s *stream, primary Peer, hello pgwire.Startup) []byte {
	r.mu.Lock()
	sound, asks := r.fruitless == 0 && r.upstream.Own != nil, r.upstream.Trusted && !r.password && r.refusal == nil
	r.mu.Unlock()
	d := r.upstream.Distances.To(primary.Node)
	if sound {
		s.short.own = r.upstream.Own
	}
	if !r.upstream.Distances.Far(primary.Node) {
		return hello.Bytes()
	}
	if sound && asks {
		s.short.questions = questionsFor(r.upstream.Own.Lacks(s.epoch))
		_ = s.up.SetReadDeadline(time.Now().Add(d.Work() + d.Answer())) // a firewall may have forgotten a spare connection
	}
	return withQuestions(hello.With("wal_sender_timeout", SenderTimeout(d)), s.short.questions)
}

// copy copies until both sides have ended. When the connection to the primary ends, the
// receiver sees the end of the stream, flushes what it has received, and closes.
func (r *Relay) copy(s *stream, down *net.UnixConn, opening []byte) {
	var copying sync.WaitGroup
	copying.Go(func() {
		err := s.short.greet(io.MultiWriter(r.tap(s.fromPrimary), down), s.up, s.epoch)
		if err == nil {
			_ = s.up.SetReadDeadline(time.Time{}) // after an error, so does the next read
			_ = s.short.deliver(down, s.up, r.tap(s.fromPrimary).Seen)
		}
		_ = down.CloseWrite()
		r.mu.Lock()
		defer r.mu.Unlock()
		s.ended, r.password = time.Now(), r.password || errors.Is(err, pgwire.ErrPassword)
	})
	edit := func(command []byte) []byte {
		if answer := s.short.answer(command); answer != nil {
			_, _ = io.MultiWriter(r.tap(s.fromPrimary), down).Write(answer) // after an error, the receiver has gone
			return nil
		}
		if r.leavesGap(s, command) {
			_ = s.up.Close()
			return nil
		}
		return s.short.shorten(s.epoch, r.editCommand(s, command))
	}
	if _, err := s.up.Write(opening); err == nil {
		_ = copyReplies(s.up, io.TeeReader(down, r.tap(s.fromReceiver)), edit, func() bool { return r.quiet(s) })
	}
	_ = s.up.Close()
	// What the receiver still sends is for a primary that must no longer count it.
	_, _ = io.Copy(io.Discard, down)
	copying.Wait()
	s.short.dropHead()
	r.mu.Lock()
	delete(r.streams, s)
	r.tally(s)
	r.mu.Unlock()
	close(s.done) // last, because who waits for it asks next whether anything streams
}

// point names the primary, or none. The caller holds mu.
func (r *Relay) point(epoch protocol.Epoch, primary Peer) {
	r.epoch, r.primary, r.gap = epoch, primary, false
	r.fruitless, r.refusal, r.slotRetry, r.lastDirect, r.password = 0, nil, 0, Ended{}, false
	r.changed()
	r.change, r.changed = context.WithCancel(context.Background())
}

// Follow names the primary of an epoch. It returns false if the epoch is fenced. counted is false
// for a server that could not be started without the primary: the primary must not count it in its
// write quorum, so it learns another name.
func (r *Relay) Follow(epoch protocol.Epoch, primary Peer, counted bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if epoch < r.fence || r.closed {
		return false
	}
	if r.epoch == epoch && r.primary == primary && r.counted == counted {
		return true
	}
	r.streams.end(everyStream)
	r.counted = counted
	r.point(epoch, primary)
	return true
}

// Follows reports whether the relay leads to that primary.
func (r *Relay) Follows(epoch protocol.Epoch, primary Peer, counted bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.epoch == epoch && r.primary == primary && r.counted == counted
}

// streams are the open streams of a relay, whose mutex guards them.
type streams map[*stream]struct{}

func everyStream(*stream) bool { return true }

// end closes the streams that match.
func (all streams) end(match func(*stream) bool) (ending []*stream) {
	for s := range all {
		if match(s) {
			s.short.cut.Store(true)
			_ = s.up.Close()
			ending = append(ending, s)
		}
	}
	return ending
}
