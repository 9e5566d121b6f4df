package fakenode

import "net"

// Pipe is a listener for connections in memory. Tests need it to use virtual time.
type Pipe struct {
	conns chan net.Conn
	done  chan struct{}
}

// NewPipe returns a listener. It must be closed once.
func NewPipe() *Pipe { return &Pipe{conns: make(chan net.Conn), done: make(chan struct{})} }

// Accept implements net.Listener.
func (p *Pipe) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (p *Pipe) Close() error {
	close(p.done)
	return nil
}

// Addr implements net.Listener.
func (p *Pipe) Addr() net.Addr { return loopback }

// Dial returns the client side of a new connection.
func (p *Pipe) Dial() net.Conn {
	client, server := net.Pipe()
	p.Deliver(loopbackConn{server})
	return client
}

// Deliver makes Accept return c.
func (p *Pipe) Deliver(c net.Conn) { p.conns <- c }

var loopback = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}

// loopbackConn is a connection with a loopback address.
type loopbackConn struct{ net.Conn }

// LocalAddr implements net.Conn.
func (loopbackConn) LocalAddr() net.Addr { return loopback }
