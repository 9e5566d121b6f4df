package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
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
//
// The result returns the error of the last handshake of TLS, which pgconn drops if it goes on in plain text.
func onChallenge(cfg *pgconn.Config, challenged func(conn net.Conn, method uint32) error) (handshake func() error) {
	var record opening
	var failed error
	cfg.AfterNetConnect = func(ctx context.Context, cfg *pgconn.Config, conn net.Conn) (net.Conn, error) {
		answer, err := sendStartup(ctx, conn, cfg.RuntimeParams)
		if encrypted, ok := conn.(*tls.Conn); ok && !encrypted.ConnectionState().HandshakeComplete {
			failed = err
		} else if ok {
			failed = nil
		}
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
	return func() error { return failed }
}

// bindable lists the signatures of certificates for which pgconn can compute a channel binding.
var bindable = []x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1,
	x509.SHA256WithRSA, x509.SHA256WithRSAPSS, x509.ECDSAWithSHA256,
	x509.SHA384WithRSA, x509.SHA384WithRSAPSS, x509.ECDSAWithSHA384,
	x509.SHA512WithRSA, x509.SHA512WithRSAPSS, x509.ECDSAWithSHA512}

// unbindable reports whether a server has shown a certificate that is not bindable. pgconn would then say that the
// server offers no channel binding. PostgreSQL refuses such a login, and sslmode=prefer repeats it without TLS.
func unbindable(conn net.Conn) bool {
	encrypted, ok := conn.(*tls.Conn)
	if !ok {
		return false
	}
	chain := encrypted.ConnectionState().PeerCertificates
	return len(chain) > 0 && !slices.Contains(bindable, chain[0].SignatureAlgorithm)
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
