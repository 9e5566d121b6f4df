package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// farewellTimeout limits the last messages to a client and to a server.
	farewellTimeout = time.Second
	// maxLoggedRunes limits each text in the log that a client can choose.
	maxLoggedRunes = 500
)

// errEnded means that the session has ended meanwhile.
var errEnded = errors.New("the session has ended")

// session is the connection of one client.
//
// One goroutine reads the client, one reads each link, and a timer tends the session while it is idle. Locks are taken
// in the order gate, outMu, mu.
type session struct {
	proxy    *Proxy
	socket   net.Conn
	client   net.Conn // socket, with TLS if the client has asked for it
	ctx      context.Context
	cancel   context.CancelFunc
	workers  sync.WaitGroup
	progress chan struct{} // wakes a held request after an answer
	reader   *demand       // nil unless the session is one for reads

	// These are set during the login.
	startup               startup
	password              string
	hasPassword, welcomed bool
	replication           bool
	in                    *bufio.Reader

	gate    gate
	keys    [][]byte // for cancel requests: that of the login, and perhaps that of the last move
	unnamed []byte   // the Parse message of the unnamed statement
	gaps    gaps
	waiting waitClock

	outMu sync.Mutex
	out   *bufio.Writer
	torn  bool // the client has a part of a message

	mu       sync.Mutex
	link     *link
	flow     flow
	drift    drift
	snapshot *snapshot // nil if a request has come after the last one
	reserve  reserve
	unread   string            // what has kept the last attempt from taking a snapshot; "": nothing
	told     map[string]string // the parameters that the client knows
	timer    *time.Timer
	rested   time.Time // when the last transaction has ended
	tending  bool
	leaving  bool // the client sends nothing more, and gets the last answers
	held     bool // a request of the client has not been sent yet
	ended    bool
	farewell *sqlError
}

func newSession(p *Proxy, socket net.Conn) *session {
	return &session{proxy: p, socket: socket, client: socket, progress: make(chan struct{}, 1),
		waiting: waitClock{metrics: p.metrics}, told: map[string]string{}}
}

// serve runs the session. When accepting ends, a login is given up. When running ends, everything is.
func (s *session) serve(running, accepting context.Context) {
	s.ctx, s.cancel = context.WithCancel(context.Background())
	defer s.close()
	defer context.AfterFunc(running, s.stop)()
	loggedIn := context.AfterFunc(accepting, s.stop)
	defer loggedIn()
	if err := s.greet(); err != nil {
		s.end(err)
		return
	}
	defer s.proxy.admitted.Add(-1)
	if limit := s.proxy.cfg.MaxSessions; s.proxy.admitted.Add(1) > int64(limit) {
		s.end(failure(codeTooMany, "all %d sessions are in use: close some, or raise --max-sessions", limit))
		return
	}
	if err := s.begin(); err != nil {
		s.end(err)
		return
	}
	if loggedIn(); s.proxy.stopping.Load() {
		s.stopIfIdle()
	}
	s.end(s.passRequests())
}

// begin logs in, and welcomes the client.
func (s *session) begin() error {
	if negotiation := s.startup.negotiation(); negotiation != nil {
		if _, err := s.client.Write(negotiation); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.proxy.cfg.Wait)
	defer cancel()
	l, err := s.connect(ctx)
	if s.waiting.end(); err != nil {
		return err
	}
	if err := s.expectClient(0); err != nil {
		l.leave()
		return err
	}
	s.gate.Lock() // no snapshot comes before the welcome
	defer s.gate.Unlock()
	s.in, s.out = bufio.NewReaderSize(s.client, bufferBytes), bufio.NewWriterSize(s.client, bufferBytes)
	s.mu.Lock()
	s.link, s.replication, s.welcomed, l.gate = l, s.startup.replicates(), true, &s.gate
	s.snapshot = &snapshot{fresh: true, blank: l.listable}
	if s.replication {
		s.snapshot = &snapshot{obstacle: "it is a replication connection"}
	}
	s.mu.Unlock()
	key := s.newKey(l)
	_, _ = s.out.Write(append(encode(nil, &pgproto3.AuthenticationOk{}), l.notices...))
	s.reportParameters(l)
	_, _ = s.out.Write(encode(key, &pgproto3.ReadyForQuery{TxStatus: 'I'}))
	_ = s.out.Flush() // if the client has left, the next read fails
	s.workers.Go(func() { s.passAnswers(l) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.schedule(idleDelay)
	return nil
}

// reportParameters tells the client the parameters of a link that it does not know. They go out with the next answer,
// because a pool takes an idle connection with unread data for a broken one.
func (s *session) reportParameters(l *link) {
	var news []byte
	s.outMu.Lock()
	defer s.outMu.Unlock()
	s.mu.Lock()
	for name, value := range l.parameters {
		if known, ok := s.told[name]; !ok || known != value {
			s.told[name] = value
			news = encode(news, &pgproto3.ParameterStatus{Name: name, Value: value})
		}
	}
	s.mu.Unlock()
	_, _ = s.out.Write(news) // the next flush returns the error
}

// tell sends a message of the proxy to the client, between two of the server.
func (s *session) tell(message []byte) {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	if s.torn {
		return
	}
	_, _ = s.out.Write(message) // Flush returns the error too
	if s.out.Flush() != nil {
		s.end(nil)
	}
}

// end makes all goroutines of the session return. The client is told of the first reason, if that has an SQLSTATE.
func (s *session) end(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endLocked(reason)
}

func (s *session) endLocked(reason error) {
	if s.ended {
		return
	}
	s.ended = true
	if errors.Is(reason, errMalformed) {
		reason = failure(codeProtocol, "%v", reason)
	} else if errors.Is(reason, os.ErrDeadlineExceeded) && s.link == nil {
		reason = failure(codeCanceled, "the client has sent nothing for %v during its login", greetingTimeout)
	}
	errors.As(reason, &s.farewell)
	s.cancel()
	_ = s.socket.SetReadDeadline(time.Now())
	_ = s.socket.SetWriteDeadline(time.Now().Add(farewellTimeout))
	if s.link != nil {
		_ = s.link.socket.SetDeadline(time.Now())
	}
}

// interrupt ends the session, and tells the client what became of its work. The caller holds mu.
func (s *session) interrupt(cause, detail string) {
	reason := failure(codeShutdown, "%s: connect again", cause)
	if s.flow.inFlight() {
		reason = failure(codeInDoubt, "%s, and the outcome of the last request is unknown: check it before you repeat it",
			cause)
	} else if s.flow.inBlock {
		reason = failure(codeShutdown, "%s, and the transaction is rolled back: connect again and repeat it", cause)
	}
	reason.detail = detail
	s.endLocked(reason)
}

// stop ends the session because the proxy stops.
func (s *session) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.interrupt("the proxy stops", "")
}

// stopIfIdle is like stop, but spares a transaction.
func (s *session) stopIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flow.idle() || s.replication {
		s.interrupt("the proxy stops", "")
	}
}

// close waits for the goroutines of a session that has ended, and closes its connections.
func (s *session) close() {
	s.end(nil)
	s.gate.Lock()
	s.dropKeys(0)
	if s.timer != nil { // schedule does nothing after the end
		s.timer.Stop()
	}
	if s.link != nil {
		s.link.leave()
	}
	s.gate.Unlock()
	s.workers.Wait()
	if s.out == nil {
		s.out = bufio.NewWriter(s.client)
	}
	_ = s.socket.SetWriteDeadline(time.Now().Add(farewellTimeout))
	if e := s.farewell; e != nil {
		if !s.torn {
			_, _ = s.out.Write(e.encode())
		}
		s.proxy.metrics.errors.WithLabelValues(e.code).Inc()
		s.logEnd(e)
	}
	_ = s.out.Flush() // the client may have left
	s.client.Close()
}

// logEnd logs the error that ends a session. Each refused login gets a line, because the server's log has only the
// proxy's address.
func (s *session) logEnd(e *sqlError) {
	quote := func(text string) hclog.Quote { return hclog.Quote(fmt.Sprintf("%.*s", maxLoggedRunes, text)) }
	about := []any{"client", clientAddress(s.socket), "reason", quote(e.message),
		"user", quote(s.startup.parameters["user"]), "database", quote(s.startup.parameters["database"]),
		"application", quote(s.startup.parameters["application_name"])}
	switch {
	case e.code == codeShutdown && s.startup.parameters == nil: // the proxy stops, and this may be a cancel request
	case s.welcomed:
		s.proxy.perUser.Info("closed a session with SQLSTATE "+e.code, about...)
	case s.proxy.refusals.take(time.Now()):
		s.proxy.log.Warn("refused a login with SQLSTATE "+e.code, about...)
	default:
		s.proxy.perUser.Warn("too many logins are refused to log each", about...)
	}
}

// clientAddress returns the address of a client for the log.
func clientAddress(socket net.Conn) string {
	if address, ok := socket.RemoteAddr().(*net.TCPAddr); ok {
		return address.String()
	}
	return "[local]"
}

// waitClock measures how long a session waits for a primary.
type waitClock struct {
	metrics *metrics
	since   time.Time
}

func (w *waitClock) begin() {
	if w.since.IsZero() {
		w.since = time.Now()
		w.metrics.waiting.Inc()
	}
}

func (w *waitClock) end() {
	if !w.since.IsZero() {
		w.metrics.waits.Observe(time.Since(w.since).Seconds())
	}
	w.forget()
}

// forget ends a wait that no client has noticed.
func (w *waitClock) forget() {
	if !w.since.IsZero() {
		w.metrics.waiting.Dec()
		w.since = time.Time{}
	}
}
