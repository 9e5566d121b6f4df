package proxy

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const pollHangUp = unix.POLLRDHUP

// acknowledged reports whether the peer's machine has confirmed all that was written to a connection.
func acknowledged(conn net.Conn) bool {
	var queued int
	if _, isTCP := conn.LocalAddr().(*net.TCPAddr); isTCP {
		_ = control(conn, func(fd int) { queued, _ = unix.IoctlGetInt(fd, unix.SIOCOUTQ) }) // 0 if it is closed
	}
	return queued == 0
}

// setUserTimeout makes the kernel end a connection whose data or keepalives are not acknowledged for so long. 0 means
// the system's default.
func setUserTimeout(conn net.Conn, limit time.Duration) {
	_ = control(conn, func(fd int) { // it fails if the connection is closed
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(limit.Milliseconds()))
	})
}

// waitsForReader reports whether data waits because the peer does not read, while its machine answers the probes.
func waitsForReader(conn net.Conn) (waits bool) {
	_ = control(conn, func(fd int) { // it fails if the connection is closed
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		waits = err == nil && info.Notsent_bytes > 0 && info.Unacked == 0 && info.Probes < 2 // one may be on its way
	})
	return waits
}
