package proxy

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
)

// CheckAddress rejects an address beyond this machine unless the proxy has a certificate.
func (p *Proxy) CheckAddress(address net.Addr) error {
	if !isLocal(address) && p.cfg.TLS == nil {
		return fmt.Errorf("other machines can reach %s, and clients send their passwords to the proxy: listen on "+
			"127.0.0.1 or a Unix socket, or give --tls-cert and --tls-key", address)
	}
	return nil
}

// Listen listens at HOST:PORT, or at a Unix socket if the address has a slash. Every user who can enter the directory
// of the socket may connect, as with PostgreSQL's own.
func Listen(address string) (net.Listener, error) {
	if !strings.Contains(address, "/") {
		return net.Listen("tcp", address)
	}
	if info, err := os.Lstat(address); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%s is a directory: name the socket in it, such as %[1]s/.s.PGSQL.5432", address)
	} else if err == nil && info.Mode().Type() == fs.ModeSocket {
		if conn, err := net.Dial("unix", address); err == nil {
			conn.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) { // its proxy was killed
			_ = os.Remove(address) // if that fails, so does Listen
		}
	}
	l, err := net.Listen("unix", address)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(address, 0o666); err != nil { //nolint:gosec // G302: the server checks each login
		l.Close()
		return nil, err
	}
	return l, nil
}

// isLocal reports whether only this machine can connect to an address.
func isLocal(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return !ok || tcp.IP.IsLoopback()
}
