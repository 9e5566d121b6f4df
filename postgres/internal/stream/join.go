package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// admitted is what a node sends first on a connection to its server. Without it, the caller could
// not know whether the server runs.
const admitted = 1

// onlyParcels is sent instead by a node whose server an upgrade has stopped; see FetchParcel.
const onlyParcels = 2

// Peer is the server of another node.
type Peer struct {
	Node    protocol.NodeID
	Address string // of the server, for clients
}

// Dialer connects to the server of another node.
type Dialer func(context.Context, Peer) (net.Conn, error)

// DialPeer connects to the server of another node, through that node unless dialNode is nil.
func DialPeer(ctx context.Context, dialNode func(context.Context, protocol.NodeID) (net.Conn, error),
	p Peer) (net.Conn, error) {
	if dialNode == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", p.Address)
	}
	conn, err := dialNode(ctx, p.Node)
	if err != nil {
		return nil, err
	}
	release := context.AfterFunc(ctx, func() { _ = conn.Close() })
	var first [1]byte
	if _, err = io.ReadFull(conn, first[:]); err != nil {
		err = fmt.Errorf("the server of node %s does not accept a connection: %w", p.Node, err)
	} else if first[0] == onlyParcels {
		err = fmt.Errorf("an upgrade has stopped the server of node %s", p.Node)
	}
	if !release() {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// Join copies between a client and a server until both sides have ended. What the server has sent
// arrives even if it closes first.
func Join(client, server net.Conn) {
	joinWith(client, server, func() { _, _ = io.Copy(onlyWriter{server}, onlyReader{client}) })
}

// joinWith is join with a function that passes on what the client sends.
func joinWith(client, server net.Conn, send func()) {
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.CopyBuffer(onlyWriter{client}, onlyReader{server}, make([]byte, relayBuffer))
		closeWrite(client)
	})
	send()
	_ = server.Close()
	copying.Wait()
}

// JoinEditing is join for a client whose queries pass through edit.
func JoinEditing(client, server net.Conn, edit func(query []byte) []byte) {
	joinWith(client, server, func() {
		if hello, err := pgwire.ReadStartup(client); err == nil {
			_, _ = server.Write(hello.Bytes()) // after an error, the copy ends at once
			_ = copyReplies(server, client, edit, func() bool { return false })
		}
	})
}

// joinUntilExit is join for a server on this machine. It returns only after the server has closed its
// side, which a backend does by exiting. It adds to sent what the node has taken.
func joinUntilExit(node, server net.Conn, sent *atomic.Int64) {
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.Copy(onlyWriter{server}, onlyReader{node})
		closeWrite(server)
	})
	_, _ = io.CopyBuffer(countingWriter{node, sent}, onlyReader{server}, make([]byte, relayBuffer))
	closeWrite(node)
	_, _ = io.Copy(io.Discard, server)
	copying.Wait()
}

// countingWriter adds the bytes that were written to a count.
type countingWriter struct {
	to    io.Writer
	count *atomic.Int64
}

func (w countingWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	w.count.Add(int64(n))
	return n, err
}

// hasGone reports whether a read would return the end of a connection. It neither waits nor consumes anything.
func hasGone(conn *net.UnixConn) (gone bool) {
	raw, err := conn.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
			gone = n == 0 && err == nil
		})
	}
	return gone || err != nil
}

func closeWrite(conn net.Conn) {
	if half, can := conn.(interface{ CloseWrite() error }); !can || half.CloseWrite() != nil {
		_ = conn.Close()
	}
}

// onlyWriter and onlyReader hide the methods by which io.CopyBuffer would ignore its buffer.
type (
	onlyWriter struct{ io.Writer }
	onlyReader struct{ io.Reader }
)
