package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/protocol"
)

// maxStateBytes limits the answers to the proxy's own statements. A session with more state does not move.
const maxStateBytes = 4 << 20

var (
	// errLinkLost means that the connection to a server has ended.
	errLinkLost = errors.New("the connection to the server is lost")
	// errOvertaken means that the session has gone on while the proxy waited for the answers to its own messages.
	errOvertaken = errors.New("a request of the client has come meanwhile")
)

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
	forCancel *pgconn.Config
	notices   []byte // of the login
	login     guardReport
	seat      *seat // nil unless the session is one for reads
	hasGuard  bool  // a snapshot has found aiondb_guard; under session.gate

	gate   *gate     // that of the session once this is its link
	steps  stepCount // only for the reader of the link
	spared bool      // only for spareBusyServers

	reply  atomic.Pointer[reply] // not nil while the answers are for the proxy
	stuck  atomic.Bool           // a failed transaction of the proxy is open; it changes under session.mu
	closed chan struct{}         // when the last answer has been read

	// Under session.mu:
	parameters map[string]string
	shapes     map[preparation]string // see keepShapes; it is replaced, and never changed
	report     guardReport
	resumed    uint64 // view.resumed at the login, or at the last probe
	lost       bool
	expected   bool // nothing suggests that an operator has ended this session alone
}

func newLink(h *pgconn.HijackedConn, v *view, notices []byte) *link {
	l := &link{conn: h.Conn, socket: h.Conn, in: bufio.NewReaderSize(h.Conn, bufferBytes),
		out: bufio.NewWriterSize(h.Conn, bufferBytes), epoch: v.epoch, reign: v.reign,
		listable: v.engine == enginePostgres, pid: h.PID, secret: h.SecretKey, tls: h.TLSConfig,
		forCancel: forCancel(h.Config), notices: notices, parameters: h.ParameterStatuses,
		gate: new(gate), resumed: v.resumed, closed: make(chan struct{})}
	l.login = parseGuardReport(l.parameters[stateParameter])
	l.report = l.login
	delete(l.parameters, stateParameter)
	if encrypted, ok := h.Conn.(*tls.Conn); ok {
		l.socket = encrypted.NetConn()
	}
	return l
}

// gone reports whether the link is of no more use. The caller holds session.mu.
func (l *link) gone() bool { return l.lost || l.reign.Err() != nil }

// unproven reports whether the primary has paused since the link was last seen alive. A server that has restarted in
// the pause has closed the link, but that news can be slower than the next view. The caller holds session.mu.
func (l *link) unproven(v *view) bool { return l.resumed < v.resumed && l.listable }

// cut closes the connection without waiting for the server, which may be frozen.
func (l *link) cut() { l.socket.Close() }

// leave tells the server that the session is over, and closes the connection.
func (l *link) leave() {
	_ = l.socket.SetWriteDeadline(time.Now().Add(farewellTimeout))
	_, _ = l.out.Write(terminate) // without it, the server only logs an unexpected end
	_ = l.out.Flush()
	l.cut()
}

// closeWrite tells the server that nothing more comes. Its answers can still be read.
func (l *link) closeWrite() {
	if encrypted, ok := l.conn.(*tls.Conn); ok {
		_ = encrypted.CloseWrite() // the reader of the link notices a failure
	}
	shutDownWriting(l.socket)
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

	parameters map[string]string // the last value of each that the server has reported
}

// ask sends messages of the proxy, among which are so many Sync, and waits for their answers. No request of the client
// may be in flight, and the caller holds the gate. If the gate yields, the client's next request follows these messages
// at once, so they must leave nothing behind.
func (l *link) ask(messages []byte, syncs int) (*reply, error) {
	if !l.awaitReply(nil) {
		return nil, errLinkLost
	}
	r := l.expect(syncs)
	_, _ = l.out.Write(messages) // Flush returns the error too
	if l.out.Flush() != nil {
		l.cut()
	}
	var answered bool
	if l.gate.during(func() { answered = l.await(r, nil) }) {
		return nil, errOvertaken
	} else if !answered {
		return nil, errLinkLost
	}
	return r, r.err
}

// expect gives the next answers to the proxy, up to so many ReadyForQuery.
func (l *link) expect(syncs int) *reply {
	r := &reply{syncs: syncs, complete: make(chan struct{}), parameters: map[string]string{}}
	l.reply.Store(r)
	return r
}

// awaitReply waits until the server has answered the proxy's own messages. It reports false if the link or done is
// closed first.
func (l *link) awaitReply(done <-chan struct{}) bool {
	r := l.reply.Load()
	return r == nil || l.await(r, done)
}

func (l *link) await(r *reply, done <-chan struct{}) bool {
	select {
	case <-r.complete:
		return true
	case <-l.closed:
	case <-done:
	}
	return false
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
	case 'T':
		// A table or view that is created again has another OID, and the server keeps its statements all the same.
		var columns pgproto3.RowDescription
		if err := columns.Decode(message[headerBytes:]); err != nil {
			return err
		}
		for i := range columns.Fields {
			columns.Fields[i].TableOID, columns.Fields[i].TableAttributeNumber = 0, 0
		}
		r.shapes = encode(r.shapes, &columns)
	case 't', 'n':
		r.shapes = append(r.shapes, message...)
	case 'E':
		r.fail(parseReport(message[headerBytes:]))
	case 'Z':
		r.syncs--
		r.inBlock = string(message[headerBytes:]) != "I"
	}
	return nil
}

func (r *reply) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}
