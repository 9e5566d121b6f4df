package aiondb

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// checkEntrance looks at the certificate and the port by which clients reach this node, or would after a promotion.
func (db *DB) checkEntrance() {
	if db.tls != nil {
		_ = db.tls.reload() // it keeps a warning
	}
	if !db.roles.TryLock() {
		return
	}
	defer db.roles.Unlock()
	failure := ""
	if db.tenure.Load() == nil && isTaken(db.cfg.Addr) {
		failure = fmt.Sprintf("another program listens at %s, where it would serve SQL: stop that program", db.cfg.Addr)
	}
	db.portFailure.Store(failure)
}

// isTaken reports whether a socket listens at an address. It binds without listening, because a client with a list of
// hosts must find the port of a standby closed.
func isTaken(addr string) bool {
	tcp, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return false
	}
	ip := tcp.AddrPort().Addr().Unmap()
	family, local := syscall.AF_INET6, syscall.Sockaddr(&syscall.SockaddrInet6{Port: tcp.Port, Addr: ip.As16()})
	if ip.Is4() {
		family, local = syscall.AF_INET, &syscall.SockaddrInet4{Port: tcp.Port, Addr: ip.As4()}
	}
	syscall.ForkLock.RLock() // no child may inherit the socket
	defer syscall.ForkLock.RUnlock()
	socket, err := syscall.Socket(family, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer func() { _ = syscall.Close(socket) }()
	_ = syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) // as a listener does
	return errors.Is(syscall.Bind(socket, local), syscall.EADDRINUSE)
}
