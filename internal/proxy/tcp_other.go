//go:build !linux

package proxy

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const pollHangUp = unix.POLLHUP

// acknowledged reports false, because only Linux tells.
func acknowledged(net.Conn) bool { return false }

// setUserTimeout does nothing, because only Linux has that option.
func setUserTimeout(net.Conn, time.Duration) {}

// waitsForReader reports false, because it matters only with that option.
func waitsForReader(net.Conn) bool { return false }
