// Package pgwire is a small client for a PostgreSQL server on the same machine. It sends
// simple queries over a Unix socket, and the server identifies it by its operating system
// user. Anything more needs a real driver.
package pgwire

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/rawio"
)

const (
	protocolVersion = 3 << 16
	maxMessage      = 64 << 20 // of the server

	// ReadOnly is the SQLSTATE of a write on a replica.
	ReadOnly = "25006"
)

// Error is an error that the server reported. The statement had no effect.
type Error struct {
	Severity string
	Code     string // SQLSTATE
	Message  string
}

func (e *Error) Error() string { return e.Severity + ": " + e.Message + " (SQLSTATE " + e.Code + ")" }

// SocketPath returns the path of the socket on which a server listens.
func SocketPath(dir string, port int) string {
	return filepath.Join(dir, ".s.PGSQL."+strconv.Itoa(port))
}

// Quote returns s as a literal for a query. A zero byte, which PostgreSQL cannot store, is
// an error.
func Quote(s string) (string, error) {
	if strings.IndexByte(s, 0) >= 0 {
		return "", errors.New("a text for PostgreSQL must not contain a zero byte")
	}
	s = strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), "'", "''")
	return " E'" + s + "'", nil
}

// Conn is a connection. Only one goroutine may use it at a time.
type Conn struct {
	conn   net.Conn
	in     *bufio.Reader
	broken bool

	prepared []string // the statements of QueryPrepared, whose names are their indexes
}

// Connect opens a connection to the server whose socket is in dir. settings has names and values
// of settings for this connection, in turn.
func Connect(ctx context.Context, dir string, port int, user, database string, settings ...string) (*Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", SocketPath(dir, port))
	if err != nil {
		return nil, err
	}
	return Start(ctx, conn, user, database, settings...)
}

// Start is Connect for an open connection, which it closes after an error.
func Start(ctx context.Context, conn net.Conn, user, database string, settings ...string) (_ *Conn, err error) {
	conn = rawio.Wrap(conn)
	c := &Conn{conn: conn, in: bufio.NewReader(conn)}
	defer c.until(ctx)()
	body := binary.BigEndian.AppendUint32(nil, protocolVersion)
	pairs := append([]string{"user", user, "database", database, "application_name", "aiondb-ha"}, settings...)
	for _, s := range pairs {
		body = append(append(body, s...), 0)
	}
	body = append(body, 0)
	err = c.send(append(binary.BigEndian.AppendUint32(nil, uint32(len(body)+4)), body...))
	if err == nil {
		_, err = c.results()
	}
	if err != nil {
		return nil, errors.Join(c.reason(ctx, err), conn.Close())
	}
	return c, nil
}

// Close closes the connection. The server ends the session.
func (c *Conn) Close() error {
	c.broken = true
	return c.conn.Close()
}

// Broken reports whether the connection is unusable.
func (c *Conn) Broken() bool { return c.broken }

// NetConn returns the connection of the session.
func (c *Conn) NetConn() net.Conn { return c.conn }

// Query runs one or more statements, and returns the rows of all results as text. NULL is
// an empty text. After an error that is not an *Error, the outcome is unknown and the
// connection is broken.
func (c *Conn) Query(ctx context.Context, query string) ([][]string, error) {
	return c.exchange(ctx, Message('Q', []byte(query+"\x00")))
}

// Copy runs a command that starts a copy to the server, sends each piece as a message, and ends the copy.
func (c *Conn) Copy(ctx context.Context, command string, pieces ...[]byte) error {
	messages := Message('Q', []byte(command+"\x00"))
	for _, piece := range pieces {
		messages = append(messages, Message('d', piece)...)
	}
	_, err := c.exchange(ctx, append(messages, Message('c', nil)...))
	return err
}

func (c *Conn) exchange(ctx context.Context, messages []byte) ([][]string, error) {
	if c.broken {
		return nil, net.ErrClosed
	}
	defer c.until(ctx)()
	err := c.send(messages)
	var rows [][]string
	if err == nil {
		rows, err = c.results()
	}
	if err != nil {
		return nil, c.reason(ctx, err)
	}
	return rows, nil
}

func (c *Conn) send(message []byte) error {
	_, err := c.conn.Write(message)
	return err
}

// until makes reads and writes fail when ctx ends. The caller calls the result afterwards.
func (c *Conn) until(ctx context.Context) (done func()) {
	stop := context.AfterFunc(ctx, func() { _ = c.conn.SetDeadline(time.Unix(1, 0)) })
	return func() {
		if !stop() {
			c.broken = true // the deadline is set, or is about to be
		}
	}
}

// reason marks the connection as broken unless the server reported the error, and prefers
// the error of the context.
func (c *Conn) reason(ctx context.Context, err error) error {
	reported := (*Error)(nil)
	if errors.As(err, &reported) {
		c.broken = c.broken || reported.Severity == "FATAL" || reported.Severity == "PANIC"
		return err
	}
	c.broken = true
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// results reads until the server is ready for the next query.
func (c *Conn) results() (rows [][]string, err error) {
	var failure *Error
	for {
		kind, body, err := c.message()
		if err != nil {
			if failure != nil { // the server closes the connection after a fatal error
				return nil, failure
			}
			return nil, err
		}
		switch kind {
		case 'R':
			if len(body) < 4 || binary.BigEndian.Uint32(body) != 0 {
				return nil, ErrPassword
			}
		case 'D':
			row, err := parseRow(body)
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		case 'E':
			failure = parseError(body)
		case 'Z':
			if failure != nil {
				return nil, failure
			}
			return rows, nil
		}
	}
}

func (c *Conn) message() (kind byte, body []byte, err error) {
	var header [5]byte
	if _, err := io.ReadFull(c.in, header[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(header[1:])
	if n < 4 || n > maxMessage {
		return 0, nil, fmt.Errorf("the server sent a message of %d bytes", n)
	}
	body = make([]byte, n-4)
	_, err = io.ReadFull(c.in, body)
	return header[0], body, err
}

var errShortRow = errors.New("the server sent an incomplete row")

func parseRow(body []byte) ([]string, error) {
	if len(body) < 2 {
		return nil, errShortRow
	}
	row := make([]string, binary.BigEndian.Uint16(body))
	body = body[2:]
	for i := range row {
		if len(body) < 4 {
			return nil, errShortRow
		}
		n := int32(binary.BigEndian.Uint32(body))
		if body = body[4:]; n < 0 {
			continue // NULL
		}
		if int(n) > len(body) {
			return nil, errShortRow
		}
		row[i], body = string(body[:n]), body[n:]
	}
	return row, nil
}

func parseError(body []byte) *Error {
	e := &Error{}
	for field := range strings.SplitSeq(string(body), "\x00") {
		if field == "" {
			continue
		}
		switch field[0] {
		case 'V':
			e.Severity = field[1:]
		case 'C':
			e.Code = field[1:]
		case 'M':
			e.Message = field[1:]
		}
	}
	return e
}
