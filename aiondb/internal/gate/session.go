package gate

import (
	"context"
	"io"
	"net"
	"sync"
	"time"
)

const (
	// startupTimeout limits the time until a client has logged in.
	startupTimeout = 30 * time.Second
	// farewellTimeout limits the last message to a client.
	farewellTimeout = 50 * time.Millisecond

	// Sizes of the buffers of a session. Each part of a long answer waits for Confirm.
	requestBytes = 16 << 10
	answerBytes  = 64 << 10
)

// session is the connection of one client.
type session struct {
	gate           *Gate
	client, server net.Conn
	readOnly       bool
	ctx            context.Context
	cancel         context.CancelFunc

	busy bool // under Gate.mu
}

func (s *session) serve() {
	raw := s.client // to close TLS would wait for the client
	defer s.gate.forget(s)
	defer raw.Close()
	defer s.cancel()
	context.AfterFunc(s.ctx, func() { _ = raw.SetDeadline(time.Now().Add(farewellTimeout)) })
	late := time.AfterFunc(startupTimeout, s.cancel)
	relays, err := s.start()
	late.Stop()
	if err != nil || !relays {
		s.gate.cfg.Logger.Debug("a client has left before its first query", "client", raw.RemoteAddr(), "error", err)
		return
	}
	var requests sync.WaitGroup
	requests.Go(s.passRequests)
	s.passAnswers()
	s.cancel()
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
	server, err := s.gate.cfg.Dial(s.ctx, s.client.RemoteAddr())
	if err != nil {
		return false, err
	}
	s.server = server
	context.AfterFunc(s.ctx, func() { server.Close() })
	if _, err := server.Write(first); err != nil || cancels {
		return false, err
	}
	return true, s.logIn()
}

func (s *session) passRequests() {
	defer s.cancel()
	buf := make([]byte, requestBytes)
	for {
		n, err := s.client.Read(buf)
		if n == 0 && err != nil || !s.gate.work(s) {
			return
		}
		if _, err := s.server.Write(buf[:n]); err != nil {
			<-s.ctx.Done() // the server may have sent the reason
			return
		}
	}
}

// passAnswers passes on no byte that was not confirmed after it arrived. Without a confirmation the connection
// just closes, because the outcome is unknown.
func (s *session) passAnswers() {
	buf, stream := make([]byte, answerBytes), answers{idle: true}
	for {
		n, err := s.server.Read(buf)
		if err != nil {
			if s.ctx.Err() != nil && !s.gate.rest(s) && stream.idle {
				_ = s.refuse(stateShutdown, "the cluster has ended this session: connect again")
			}
			return
		}
		if s.gate.cfg.Confirm() != nil {
			return
		}
		if rollbacks := stream.scan(buf[:n]); rollbacks > 0 {
			s.gate.partialRollbacks.Add(rollbacks)
		}
		if stream.idle {
			s.gate.rest(s)
		}
		if _, err := s.client.Write(buf[:n]); err != nil {
			return
		}
	}
}
