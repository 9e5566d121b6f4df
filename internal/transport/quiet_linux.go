//go:build !race

package transport

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// quietConn reads and writes without telling Go's scheduler of the system call, which cannot block.
//
// Each call that the scheduler knows of wakes its monitor thread, and that thread then polls every 20 µs until the
// process is idle again. For a heartbeat, that costs more than the message. The race detector needs the usual calls.
type quietConn struct {
	*net.TCPConn
	raw syscall.RawConn
}

func quiet(c *net.TCPConn) quietConn {
	raw, _ := c.SyscallConn() // it fails only for a nil connection
	return quietConn{c, raw}
}

// transfer calls read or write. p must not be empty.
func transfer(call, fd uintptr, p []byte) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall(call, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p))) //nolint:gosec // G103
		if errno == 0 {
			return int(n), 0
		} else if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

func (c quietConn) failed(op string, errno syscall.Errno) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(),
		Err: os.NewSyscallError(op, errno)}
}

// Read implements net.Conn.
func (c quietConn) Read(p []byte) (n int, _ error) {
	var errno syscall.Errno
	switch {
	case len(p) == 0 || c.raw.Read(func(fd uintptr) bool {
		n, errno = transfer(syscall.SYS_READ, fd, p)
		return errno != syscall.EAGAIN
	}) != nil:
		return c.TCPConn.Read(p) // it has the usual errors for a deadline and for Close
	case errno != 0:
		return 0, c.failed("read", errno)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn, except that calls must not overlap.
func (c quietConn) Write(p []byte) (n int, _ error) {
	var errno syscall.Errno
	if len(p) > 0 {
		_ = c.raw.Write(func(fd uintptr) bool { // the usual Write repeats its error
			n, errno = transfer(syscall.SYS_WRITE, fd, p)
			return true
		})
	}
	if errno != 0 && errno != syscall.EAGAIN {
		return 0, c.failed("write", errno)
	} else if n == len(p) {
		return n, nil
	}
	rest, err := c.TCPConn.Write(p[n:])
	return n + rest, err
}
