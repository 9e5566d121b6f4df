package aiondb

import (
	"fmt"
	"net"
)

// reservePort returns a free loopback address for a server. The system chooses it for no other socket until release
// is called. A standby server may listen only after days, and a server of another node on this machine would accept
// the same login.
//
// An idle connection holds the port. The server can listen beside it, as it can beside those of its last run.
func reservePort() (addr string, release func(), err error) {
	host := "127.0.0.1"
	if manyLoopbacks {
		host = "127.0.0.254" // which other programs rarely name
	}
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		return "", nil, fmt.Errorf("find a port for the server: %w", err)
	}
	defer l.Close()
	addr = l.Addr().String()
	dialed, err := net.Dial("tcp", addr)
	if err != nil {
		return "", nil, fmt.Errorf("reserve a port for the server: %w", err)
	}
	accepted, err := l.Accept()
	if err != nil {
		dialed.Close()
		return "", nil, fmt.Errorf("reserve a port for the server: %w", err)
	}
	return addr, func() { dialed.Close(); accepted.Close() }, nil
}
