package localcluster

import (
	"errors"
	"net"
	"syscall"
)

// closeIfEnded closes the connection of an idle SQL session that the server has ended, and reports whether it has.
// A statement in such a session would fail with an unknown outcome, although the server works.
func closeIfEnded(conn net.Conn) (ended bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
			ended = !errors.Is(err, syscall.EAGAIN) // a server that ends a session sends its reason first
		})
	}
	if ended = ended || err != nil; ended {
		conn.Close()
	}
	return ended
}
