package files

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// Serve passes each connection of a listener to take. It returns only when the listener is closed or ctx has ended,
// because other errors pass, such as a lack of file descriptors.
func Serve(ctx context.Context, l net.Listener, take func(net.Conn)) {
	for conn, err := l.Accept(); !errors.Is(err, net.ErrClosed); conn, err = l.Accept() {
		if err == nil {
			take(conn)
		} else if time.Sleep(pace.Tick); ctx.Err() != nil {
			return
		}
	}
}

// Socket is a Unix socket of an account that can be made again when somebody has removed or changed its file. It is
// safe for concurrent use.
type Socket struct {
	owner Account
	path  string

	mu       sync.Mutex
	listener *net.UnixListener // nil: closed
	file     os.FileInfo
}

// OpenSocket is Listen for a socket that lasts as long as its node.
func (a Account) OpenSocket(path string) (*Socket, error) {
	s := &Socket{owner: a, path: path}
	return s, s.listen()
}

// listen replaces the listener. The caller holds mu.
func (s *Socket) listen() error {
	l, err := s.owner.Listen(s.path)
	if err != nil {
		return err
	}
	file, err := os.Lstat(s.path)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	if s.listener != nil {
		s.listener.SetUnlinkOnClose(false) // the path is that of the new one
		_ = s.listener.Close()
	}
	s.listener, s.file = l.(*net.UnixListener), file
	return nil
}

// Repair makes the socket again unless its path still leads to it.
func (s *Socket) Repair() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener == nil {
		return nil
	}
	file, err := os.Lstat(s.path)
	if err == nil && os.SameFile(file, s.file) && file.Mode() == s.file.Mode() && s.owner.owns(file) {
		return nil
	}
	return s.listen()
}

func (s *Socket) current() *net.UnixListener {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listener
}

// Serve passes each connection to take. It returns only after Close.
func (s *Socket) Serve(take func(*net.UnixConn)) {
	for l := s.current(); l != nil; l = s.current() {
		Serve(context.Background(), l, func(conn net.Conn) { take(conn.(*net.UnixConn)) })
	}
}

// Close ends Serve, and removes the socket.
func (s *Socket) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener != nil {
		_ = s.listener.Close()
		s.listener = nil
	}
}
