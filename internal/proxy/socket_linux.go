package proxy

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// quickSocket reads and writes without telling Go's scheduler of each system call. The socket does not block, so the
// calls are short. But on a busy machine the peer that a write wakes takes the processor, and the scheduler would take
// that for a blocked call and start another thread.
type quickSocket struct {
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

// quicken returns a connection that behaves like conn, and needs less processor time.
func quicken(conn net.Conn) net.Conn {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return conn
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return conn
	}
	q := &quickSocket{Conn: conn, raw: raw}
	q.reading.attempt = func(fd uintptr) bool { return q.reading.call(syscall.SYS_READ, fd) }
	q.writing.attempt = func(fd uintptr) bool {
		for q.writing.call(syscall.SYS_WRITE, fd) {
			if q.writing.errno != 0 || q.writing.n == len(q.writing.buf) {
				return true
			}
		}
		return false
	}
	return q
}

// call reads or writes the rest of the buffer once. It reports false if the socket is not ready.
func (t *transfer) call(number, fd uintptr) bool {
	for rest := t.buf[t.n:]; ; {
		//nolint:gosec // G103: the kernel uses the buffer only during the call
		n, _, errno := syscall.RawSyscall(number, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)))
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

// run makes attempts through when, which waits for the socket between them.
func (q *quickSocket) run(t *transfer, op string, p []byte, when func(func(uintptr) bool) error) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf, t.n, t.errno = p, 0, 0
	err := when(t.attempt)
	if t.buf = nil; t.errno != 0 {
		err = &net.OpError{Op: op, Net: q.LocalAddr().Network(), Source: q.LocalAddr(), Addr: q.RemoteAddr(),
			Err: os.NewSyscallError(op, t.errno)}
	}
	return t.n, err
}

func (q *quickSocket) Read(p []byte) (int, error) {
	n, err := q.run(&q.reading, "read", p, q.raw.Read)
	if n == 0 && err == nil && len(p) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (q *quickSocket) Write(p []byte) (int, error) { return q.run(&q.writing, "write", p, q.raw.Write) }

// SyscallConn implements syscall.Conn.
func (q *quickSocket) SyscallConn() (syscall.RawConn, error) { return q.raw, nil }
