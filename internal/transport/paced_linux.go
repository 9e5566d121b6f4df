package transport

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// deliveredBytes returns how many bytes the peer of a TCP connection has acknowledged, 0 if that is unknown.
func deliveredBytes(conn net.Conn) (bytes uint64) {
	onSocket(conn, func(_ int, info *unix.TCPInfo) { bytes = info.Bytes_acked })
	return bytes
}

// onSocket calls f with the socket of a TCP connection and its state, unless the connection is closed or has none.
func onSocket(conn net.Conn, f func(fd int, info *unix.TCPInfo)) {
	socket, is := conn.(syscall.Conn)
	if !is {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) { // it fails only on a closed connection
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			f(int(fd), info)
		}
	})
}

// minFarTrip is the round trip from which a link may be thin. Below it, pacing would only cost processor time.
const minFarTrip = 5 * time.Millisecond

// keepQueuesShort makes a connection to a far node send with BBR, if the kernel lets this process choose it.
//
// CUBIC, the usual congestion control, sends until the queue of a thin link is full, and heartbeats then wait in that
// queue. BBR keeps it at about one round trip.
func keepQueuesShort(conn net.Conn) {
	onSocket(conn, func(fd int, info *unix.TCPInfo) {
		if time.Duration(info.Min_rtt)*time.Microsecond >= minFarTrip {
			_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr") // otherwise the default stays
		}
	})
}
