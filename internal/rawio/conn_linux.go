package rawio

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a stream socket with raw reads and writes.
type socket struct {
	net.Conn
	raw              syscall.RawConn
	reading, writing transfer
}

// transfer is the state of one direction.
type transfer struct {
	mu      sync.Mutex
	attempt func(fd uintptr) (done bool) // kept, so that a call allocates nothing
	buf     []byte
	n       int
	errno   syscall.Errno
}

// Wrap returns a connection that behaves like a TCP or Unix stream, and needs less processor time. Its writes raise no
// SIGPIPE, which would end a program that watches its standard output. Other connections are returned as they are.
func Wrap(conn net.Conn) net.Conn {
	s := &socket{Conn: conn}
	switch c := conn.(type) { // SyscallConn fails only for a nil connection
	case *net.TCPConn:
		s.raw, _ = c.SyscallConn()
	case *net.UnixConn:
		s.raw, _ = c.SyscallConn()
	default:
		return conn
	}
	s.reading.attempt = func(fd uintptr) bool { return s.reading.call(unix.SYS_RECVFROM, fd, 0) }
	s.writing.attempt = func(fd uintptr) bool {
		for s.writing.call(unix.SYS_SENDTO, fd, unix.MSG_NOSIGNAL) {
			if s.writing.errno != 0 || s.writing.n == len(s.writing.buf) {
				return true
			}
		}
		return false
	}
	return s
}

// call reads or writes the rest of the buffer once. It reports false if the socket is not ready.
func (t *transfer) call(number, fd, flags uintptr) bool {
	for rest := t.buf[t.n:]; ; {
		//nolint:gosec // G103: the kernel uses the buffer only during the call
		n, _, errno := syscall.RawSyscall6(number, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)),
			flags|unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		case 0:
			t.n += int(n)
			return true
		default:
			t.errno = errno
			return true
		}
	}
}

// run makes attempts through when, which waits for the socket between them. Its errors are those of package net.
func (s *socket) run(t *transfer, op string, p []byte, when func(func(uintptr) bool) error) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf, t.n, t.errno = p, 0, 0
	err := when(t.attempt)
	if t.buf = nil; t.errno != 0 {
		err = &net.OpError{Op: op, Net: s.LocalAddr().Network(), Source: s.LocalAddr(), Addr: s.RemoteAddr(),
			Err: os.NewSyscallError(op, t.errno)}
	} else if failed, is := errors.AsType[*net.OpError](err); is {
		failed.Op = op
	}
	return t.n, err
}

// Read implements net.Conn.
func (s *socket) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return s.Conn.Read(p)
	}
	n, err := s.run(&s.reading, "read", p, s.raw.Read)
	if noteReceive(p[:n]); n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (s *socket) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	noteSend(p)
	return s.run(&s.writing, "write", p, s.raw.Write)
}

// SyscallConn implements syscall.Conn.
func (s *socket) SyscallConn() (syscall.RawConn, error) { return s.raw, nil }
