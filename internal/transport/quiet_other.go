//go:build !linux || race

package transport

import "net"

// quietConn is an ordinary connection here; see quiet_linux.go.
type quietConn struct{ *net.TCPConn }

func quiet(c *net.TCPConn) quietConn { return quietConn{c} }
