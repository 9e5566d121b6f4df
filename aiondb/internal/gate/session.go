package gate

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// farewellTimeout limits the last message to a client.
	farewellTimeout = 50 * time.Millisecond

	// Sizes of the buffers of a session. Each part of a long answer waits for Confirm.
	requestBytes = 16 << 10
	answerBytes  = 64 << 10
)

// errLimit ends the session of a client that sends too much.
var errLimit = errors.New("a limit is exceeded")

// errInTheWay ends a session for Gate.EndTransactions.
var errInTheWay = errors.New("no failover is possible without a snapshot, so this transaction is rolled back")

// session is the connection of one client.
type session struct {
	gate           *Gate
	client, server net.Conn
	readOnly       bool
	ctx            context.Context
	cancel         context.CancelCauseFunc
	answers        answers

	scheduler    *Scheduler    // nil if it is off
	claims       atomic.Bool   // the scheduler may have a claim of this session
	serializable bool          // the session may use that isolation level
	redefines    bool          // it counts in Scheduler.defining
	interrupted  chan struct{} // closed when the end of ctx has interrupted the connection to the server

	// Under Gate.mu.
	busy  bool
	since time.Time // of the last change of busy
	key   []byte    // with which the client cancels
}

func (s *session) serve(gateEnded <-chan struct{}) {
	defer func() {
		if s.server != nil {
			<-s.interrupted
			s.hangUp(gateEnded)
		}
	}()
	raw := s.client // to close TLS would wait for the client
	traffic := s.gate.cfg.Traffic
	traffic.Connections.Add(1)
	traffic.Active.Add(1)
	defer traffic.Active.Add(-1)
	defer s.gate.forget(s)
	defer raw.Close()
	defer s.cancel(nil)
	context.AfterFunc(s.ctx, func() { _ = raw.SetDeadline(time.Now().Add(farewellTimeout)) })
	late := time.AfterFunc(pace.PatienceLong, func() { s.cancel(nil) })
	relays, err := s.start()
	if late.Stop(); err != nil {
		traffic.FailedLogins.Add(1)
	}
	if err != nil || !relays {
		if encrypted, ok := s.client.(*tls.Conn); ok {
			_ = encrypted.CloseWrite() // or libpq reports that its cancel request has failed
		}
		s.gate.cfg.Logger.Debug("a client has left before its first query", "client", raw.RemoteAddr(), "error", err)
		return
	}
	traffic.Logins.Add(1)
	var requests sync.WaitGroup
	requests.Go(func() { s.cancel(newRequests(s).run()) })
	s.passAnswers()
	raw.Close()
	requests.Wait()
}

// start connects the client to the server. The server never closes the connection of a cancel request, for which
// clients wait, so such a session ends here.
func (s *session) start() (relays bool, err error) {
	first, cancels, err := s.negotiate()
	if err != nil {
		return false, err
	}
	if !cancels && hungUp(s.client) {
		return false, io.EOF
	}
	if cancels && s.gate.cancelWait(first[cancelKeyOffset:]) {
		return false, nil
	}
	server, err := s.gate.cfg.Dial(s.ctx, s.client.RemoteAddr(), cancels)
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return false, s.refuse(stateFull, "AionDB has closed the connection, as it does when all are in use: close some, "+
			"or raise AIONDB_PGWIRE_MAX_CONNECTIONS")
	}
	if err != nil {
		return false, err
	}
	s.server, s.interrupted = server, make(chan struct{})
	context.AfterFunc(s.ctx, func() {
		_ = server.SetDeadline(time.Unix(1, 0)) // fails only for a closed connection
		close(s.interrupted)
	})
	if _, err := server.Write(first); err != nil || cancels {
		return false, err
	}
	return true, s.logIn()
}

// farewell tells the client why the gate ends its session, unless a statement has an unknown outcome.
func (s *session) farewell() {
	switch cause := context.Cause(s.ctx); {
	case cause == nil || s.answers.seen > 0:
	case errors.Is(cause, errUntracked), errors.Is(cause, errInTheWay) && !s.answers.waiting():
		_ = s.refuse(stateRolledBack, cause.Error())
	case errors.Is(cause, errLimit):
		_ = s.refuse(stateLimit, cause.Error())
	case s.answers.resting():
		_ = s.refuse(stateShutdown, "the cluster has ended this session: connect again")
	}
}
