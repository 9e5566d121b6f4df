//go:build !linux

package proxy

import "net"

// quicken returns conn. Only Linux has stable numbers for its system calls.
func quicken(conn net.Conn) net.Conn { return conn }
