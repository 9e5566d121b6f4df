package transport

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// deliveredBytes returns how many bytes the peer of a TCP connection has acknowledged, 0 if that is unknown.
func deliveredBytes(conn net.Conn) (bytes uint64) {
	socket, is := conn.(syscall.Conn)
	if !is {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // it fails only on a closed connection
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			bytes = info.Bytes_acked
		}
	})
	return bytes
}
