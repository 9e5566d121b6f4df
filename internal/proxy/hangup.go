package proxy

import (
	"bytes"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sys/unix"
)

// receiptPoll is the time between two looks whether a client's machine has acknowledged a message.
const receiptPoll = time.Millisecond

// terminate is the last message of a client.
var terminate = encode(nil, &pgproto3.Terminate{})

// finish runs when the client sends nothing more. If requests are in flight, the server gets the client's last message
// and its half-close in turn. It then answers what it would answer directly, and closes the link.
func (s *session) finish(last []byte) error {
	s.outMu.Lock() // the last answer may be on its way to a slow client
	s.mu.Lock()
	l, inFlight := s.link, s.flow.inFlight()
	s.leaving = true
	s.mu.Unlock()
	s.outMu.Unlock()
	if !inFlight {
		return nil
	}
	s.gate.Lock()
	_, _ = l.out.Write(last) // the reader of the link notices a failure
	_ = l.out.Flush()
	s.gate.Unlock()
	if last == nil {
		l.closeWrite()
	} else if _, err := io.Copy(io.Discard, s.in); err != nil && !isEOF(err) {
		return err
	} else { // the server would not read the end of TLS, and a close with unread bytes drops its last answers
		shutDownWriting(l.socket)
	}
	<-s.ctx.Done()
	return nil
}

// gaveUp reports whether the client has left while its login or request was held. The caller holds the gate, unless the
// client logs in.
func (s *session) gaveUp() bool {
	if !hungUp(s.socket) {
		return false
	}
	s.mu.Lock()
	held, known := s.held, pgproto3.ParameterStatus{Name: "server_version", Value: s.told["server_version"]}
	s.mu.Unlock()
	if !held {
		return true
	}
	// A Terminate that has come with the request is no reaction to the wait.
	if read, _ := s.in.Peek(s.in.Buffered()); bytes.HasSuffix(read, terminate) {
		return false
	}
	// Only a write tells a close from a half-close: a closed socket answers with a reset.
	s.tell(encode(nil, &known))
	for limit := time.Now().Add(farewellTimeout); ; {
		received := acknowledged(s.socket)
		if polled(s.socket, 0) {
			return true
		} else if received || time.Now().After(limit) {
			return s.ctx.Err() != nil
		} else if !sleep(s.ctx, receiptPoll) {
			return true
		}
	}
}

// hungUp reports whether the peer has closed its half of a connection, even if its last bytes are still unread.
func hungUp(conn net.Conn) bool { return polled(conn, pollHangUp) }

// polled reports whether a connection has one of these events, has failed, or is closed in both directions.
func polled(conn net.Conn, events int16) (found bool) {
	err := control(conn, func(fd int) {
		asked := []unix.PollFd{{Fd: int32(fd), Events: events | unix.POLLHUP}} //nolint:gosec // G115: a file descriptor
		for {
			if _, err := unix.Poll(asked, 0); err != unix.EINTR {
				break
			}
		}
		found = asked[0].Revents != 0
	})
	return found || err != nil
}

// shutDownWriting closes the writing half of a connection.
func shutDownWriting(conn net.Conn) {
	_ = control(conn, func(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }) // it fails if the connection has ended
}

// control runs a function with the file descriptor of a connection, if that has one.
func control(conn net.Conn, f func(fd int)) error {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { f(int(fd)) })
}
