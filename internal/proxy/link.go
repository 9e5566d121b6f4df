package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxStateBytes limits the answers to the proxy's own statements. A session with more state does not move.
	maxStateBytes = 4 << 20
	// cancelTimeout limits the delivery of a cancel request.
	cancelTimeout = 5 * time.Second
)

// errLinkLost means that the connection to a server has ended.
var errLinkLost = errors.New("the connection to the server is lost")

// link is a connection to a server that has accepted the login.
type link struct {
	conn   net.Conn
	socket net.Conn // conn without TLS
	in     *bufio.Reader
	out    *bufio.Writer // under session.gate

	epoch     protocol.Epoch
	reign     context.Context
	listable  bool // the engine can list the state of a session
	pid       uint32
	secret    []byte
	tls       *tls.Config
	directTLS bool
	notices   []byte // of the login
	hasGuard  bool   // a snapshot has found aiondb_guard; under session.gate

	reply  atomic.Pointer[reply] // not nil while the answers are for the proxy
	closed chan struct{}         // when the last answer has been read

	// Under session.mu:
	parameters map[string]string
	lost       bool
	expected   bool // it was lost while the cluster had no primary that serves
}

func newLink(h *pgconn.HijackedConn, v *view, notices []byte) *link {
	l := &link{conn: h.Conn, socket: h.Conn, in: bufio.NewReaderSize(h.Conn, bufferBytes),
		out: bufio.NewWriterSize(h.Conn, bufferBytes), epoch: v.epoch, reign: v.reign,
		listable: v.engine == enginePostgres, pid: h.PID, secret: h.SecretKey, tls: h.TLSConfig,
		directTLS: h.Config.SSLNegotiation == "direct", notices: notices, parameters: h.ParameterStatuses,
		closed: make(chan struct{})}
	if encrypted, ok := h.Conn.(*tls.Conn); ok {
		l.socket = encrypted.NetConn()
	}
	return l
}

// gone reports whether the link is of no more use. The caller holds session.mu.
func (l *link) gone() bool { return l.lost || l.reign.Err() != nil }

// cut closes the connection without waiting for the server, which may be frozen.
func (l *link) cut() { l.socket.Close() }

// leave tells the server that the session is over, and closes the connection.
func (l *link) leave() {
	_ = l.socket.SetWriteDeadline(time.Now().Add(farewellTimeout))
	_, _ = l.out.Write(encode(nil, &pgproto3.Terminate{})) // without it, the server only logs an unexpected end
	_ = l.out.Flush()
	l.cut()
}

// reply collects the answers to the proxy's own messages.
type reply struct {
	syncs    int // ReadyForQuery messages that are still to come
	size     int
	rows     [][]string
	shapes   []byte // the descriptions of parameters and results
	err      error  // the first one
	inBlock  bool   // the last ReadyForQuery has reported a transaction
	complete chan struct{}
}

// ask sends messages of the proxy, among which are so many Sync, and waits for their answers. The session must be idle,
// and the caller holds its gate.
func (l *link) ask(messages []byte, syncs int) (*reply, error) {
	r := &reply{syncs: syncs, complete: make(chan struct{})}
	l.reply.Store(r)
	_, _ = l.out.Write(messages) // Flush returns the error too
	if l.out.Flush() != nil {
		l.cut()
	}
	select {
	case <-r.complete:
		return r, r.err
	case <-l.closed:
		return nil, errLinkLost
	}
}

// errTooMuchState means that the answers exceed maxStateBytes.
var errTooMuchState = errors.New("its settings and prepared statements exceed 4 MiB")

// collect reads one message of the reply.
func (l *link) collect(r *reply, kind byte, size int) error {
	if r.size += size; r.size > maxStateBytes && kind != 'Z' || size > maxStateBytes {
		r.fail(errTooMuchState)
		_, err := l.in.Discard(size)
		return err
	}
	message, err := readMessage(nil, l.in, size)
	if err != nil {
		return err
	}
	switch kind {
	case 'D':
		var row pgproto3.DataRow
		if err := row.Decode(message[headerBytes:]); err != nil {
			return err
		}
		values := make([]string, len(row.Values))
		for i, value := range row.Values {
			values[i] = string(value)
		}
		r.rows = append(r.rows, values)
	case 't', 'T', 'n':
		r.shapes = append(r.shapes, message...)
	case 'E':
		r.fail(parseReport(message[headerBytes:]))
	case 'Z':
		if r.syncs--; r.syncs == 0 {
			r.inBlock = string(message[headerBytes:]) != "I"
			l.reply.Store(nil)
			close(r.complete)
		}
	}
	return nil
}

func (r *reply) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// cancel asks the server to cancel the running statement, and waits until the server has taken the request.
func (l *link) cancel(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, cancelTimeout)
	defer stop()
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", l.socket.RemoteAddr().String())
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	conn := socket
	if l.tls != nil {
		if !l.directTLS {
			if _, err := socket.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, requestTLS)); err != nil {
				return err
			}
			if _, err := readMessage(nil, socket, 1); err != nil { // if it is a refusal, the handshake fails
				return err
			}
		}
		conn = tls.Client(socket, l.tls)
	}
	if _, err := conn.Write(encode(nil, &pgproto3.CancelRequest{ProcessID: l.pid, SecretKey: l.secret})); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, conn) // the server answers by closing the connection
	return nil
}
