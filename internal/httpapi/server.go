package httpapi

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// Limits for clients that may not have been authenticated yet.
const (
	// writeTimeout limits a request from the end of its header to the last byte of
	// the answer. Event streams set their own deadlines.
	writeTimeout = 2 * time.Minute
	// maxHeaderBytes limits the header of a request.
	maxHeaderBytes = 16 << 10
	// MaxConns limits the number of open connections. Each watch has its own.
	MaxConns = 2 * MaxWatches
)

// NewServer returns a server with all limits set. It speaks HTTP/1.1 only, because
// HTTP/2 would need limits of its own.
func NewServer(handler http.Handler, logger hclog.Logger) *http.Server {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	return &http.Server{
		Handler:                      handler,
		ConnContext:                  withSocket,
		ReadHeaderTimeout:            pace.Patience, // and the TLS handshake; see bodyTimeout for the body
		IdleTimeout:                  2 * pace.PatienceLong,
		WriteTimeout:                 writeTimeout,
		MaxHeaderBytes:               maxHeaderBytes,
		DisableGeneralOptionsHandler: true, // so that Auth checks OPTIONS * too
		Protocols:                    &protocols,
		ErrorLog:                     logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
	}
}

// Listener returns l with at most MaxConns open connections. To accept one more, it
// closes another: of the source that has the most, the one that has been silent for
// longest. A client that opens many connections thus displaces its own, and a load
// balancer always gets through, even from the same address.
func Listener(l net.Listener) net.Listener {
	return &limitedListener{Listener: l, open: make(map[string]map[*limitedConn]struct{})}
}

// limitedListener knows the open connections by source.
type limitedListener struct {
	net.Listener

	uses atomic.Uint64 // counts reads and writes of all connections

	mu    sync.Mutex
	total int
	open  map[string]map[*limitedConn]struct{}
}

// Accept returns the next connection.
func (l *limitedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &limitedConn{Conn: conn, listener: l, source: sourceOf(conn.RemoteAddr())}
	c.used()
	if displaced := l.add(c); displaced != nil {
		_ = displaced.Close()
	}
	return c, nil
}

// sourceOf returns the host of addr, "" for loopback. An IPv6 source is a /64
// network, because a host usually has all addresses of one.
func sourceOf(addr net.Addr) string {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok || tcp.IP.IsLoopback() {
		return ""
	}
	if tcp.IP.To4() == nil && len(tcp.IP) == net.IPv6len {
		return string(tcp.IP[:8])
	}
	return tcp.IP.String()
}

// add counts c. It returns the connection to close for it, or nil.
func (l *limitedListener) add(c *limitedConn) (displaced *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == MaxConns {
		displaced = l.silentLocked()
		l.removeLocked(displaced)
	}
	if l.open[c.source] == nil {
		l.open[c.source] = make(map[*limitedConn]struct{})
	}
	l.open[c.source][c] = struct{}{}
	l.total++
	return displaced
}

// silentLocked returns the connection that has been silent for longest, of the source
// that has the most.
func (l *limitedListener) silentLocked() (silent *limitedConn) {
	var most map[*limitedConn]struct{}
	for _, conns := range l.open {
		if len(conns) > len(most) {
			most = conns
		}
	}
	for c := range most {
		if silent == nil || c.lastUse.Load() < silent.lastUse.Load() {
			silent = c
		}
	}
	return silent
}

// removeLocked stops counting c. It may be called more than once.
func (l *limitedListener) removeLocked(c *limitedConn) {
	conns := l.open[c.source]
	if _, counted := conns[c]; !counted {
		return
	}
	l.total--
	if delete(conns, c); len(conns) == 0 {
		delete(l.open, c.source)
	}
}

// limitedConn is a connection that a limitedListener counts until it is closed.
type limitedConn struct {
	net.Conn
	listener *limitedListener
	source   string
	lastUse  atomic.Uint64 // the value of listener.uses then
}

func (c *limitedConn) used() { c.lastUse.Store(c.listener.uses.Add(1)) }

// Read implements net.Conn.
func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.used()
	}
	return n, err
}

// Write implements net.Conn.
func (c *limitedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n > 0 {
		c.used()
	}
	return n, err
}

// Close closes the connection. It may be called more than once.
func (c *limitedConn) Close() error {
	c.listener.mu.Lock()
	c.listener.removeLocked(c)
	c.listener.mu.Unlock()
	return c.Conn.Close()
}
