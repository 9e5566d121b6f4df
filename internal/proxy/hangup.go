package proxy

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// hungUp reports whether the peer has closed a connection, even if its last bytes are still unread.
func hungUp(conn net.Conn) (closed bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		asked := []unix.PollFd{{Fd: int32(fd), Events: pollHangUp}} //nolint:gosec // G115: a file descriptor
		for {
			if _, err := unix.Poll(asked, 0); err != unix.EINTR {
				break
			}
		}
		closed = asked[0].Revents != 0
	})
	return closed || err != nil
}
