package stream

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"path"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// lastingPort is part of the name of the lasting socket. No port is used.
const lastingPort = 1

// lastingSocket is a socket of the relay that has no file. A move leads the receiver there, because nobody can remove
// it. Each receiver that missed the relay would go on to the primary under the same name, and two of their senders
// could count for one node.
type lastingSocket struct {
	owner *files.Account
	take  func(*net.UnixConn, client)

	mu       sync.Mutex
	closed   bool
	listener net.Listener // nil before the first move
	running  sync.WaitGroup
}

// open returns the host of the socket, as libpq names it.
func (s *lastingSocket) open() (host string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return "", net.ErrClosed
	}
	if s.listener == nil {
		if s.listener, err = net.Listen("unix", pgwire.SocketPath("@"+MemberPrefix+rand.Text(), lastingPort)); err != nil {
			return "", fmt.Errorf("open a socket for direct streams: %w", err)
		}
		s.running.Go(s.acceptOwner)
	}
	return path.Dir(s.listener.Addr().String()), nil
}

func (s *lastingSocket) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed = true; s.listener != nil {
		_ = s.listener.Close()
	}
	s.running.Wait()
}

// acceptOwner serves only the server's user. Every user can connect to a socket without a file, and the relay leads to
// the primary without a password.
func (s *lastingSocket) acceptOwner() {
	files.Serve(context.Background(), s.listener, func(c net.Conn) {
		if peer := peerOf(c.(*net.UnixConn)); peer.pid != 0 && peer.uid == s.owner.UID {
			s.take(c.(*net.UnixConn), peer)
		} else {
			_ = c.Close()
		}
	})
}
