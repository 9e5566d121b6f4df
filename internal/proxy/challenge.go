package proxy

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// onChallenge makes pgconn call a function once the server has said how it wants to authenticate. That function may
// set cfg.Password, and its error ends the attempt.
//
// pgconn wants the password before it sends the startup message, and a trial without one would count as a failed
// login. So the proxy sends that message in pgconn's last hook that may change cfg, and pgconn then repeats the
// exchange with a record of it. The connection itself stays unwrapped, because channel binding needs its type.
func onChallenge(cfg *pgconn.Config, challenged func(conn net.Conn, method uint32) error) {
	var record opening
	cfg.AfterNetConnect = func(ctx context.Context, cfg *pgconn.Config, conn net.Conn) (net.Conn, error) {
		answer, err := sendStartup(ctx, conn, cfg.RuntimeParams)
		if err == nil && answer[0] == 'R' {
			err = challenged(conn, binary.BigEndian.Uint32(answer[headerBytes:]))
		} else if err == nil && answer[0] != 'E' {
			err = fmt.Errorf("%w: the server's first one has the type %q", errMalformed, answer[0])
		}
		record = opening{answer: answer, err: err}
		return conn, nil
	}
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		attempt := record // pgconn closes a failed attempt while it makes the next
		attempt.from, attempt.to = r, w
		return pgproto3.NewFrontend(&attempt, &attempt)
	}
}

// sendStartup sends a startup message, and returns as many bytes of the answer as every first message has.
func sendStartup(ctx context.Context, conn net.Conn, parameters map[string]string) ([]byte, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })() // it fails only if conn is closed
	startup := &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: parameters}
	if _, err := conn.Write(encode(nil, startup)); err != nil {
		return nil, err
	}
	return readMessage(nil, conn, headerBytes+4)
}

// opening stands between pgconn and a server that has already got the startup message.
type opening struct {
	answer  []byte // what the proxy has read, and pgconn has not
	err     error
	started bool
	from    io.Reader
	to      io.Writer
}

// Write drops the first message, which is pgconn's startup message.
func (o *opening) Write(p []byte) (int, error) {
	if !o.started {
		o.started = true
		return len(p), nil
	}
	return o.to.Write(p)
}

func (o *opening) Read(p []byte) (int, error) {
	if o.err != nil {
		return 0, o.err
	}
	if len(o.answer) == 0 {
		return o.from.Read(p)
	}
	n := copy(p, o.answer)
	o.answer = o.answer[n:]
	return n, nil
}
