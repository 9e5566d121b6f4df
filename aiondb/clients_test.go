package aiondb

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

func (g *group) tryConnect(options string, change func(*pgconn.Config)) error {
	cfg, err := pgconn.ParseConfig(aiontest.ConnString(g.addrs[0]) + "?" + options)
	g.Must(err)
	if change != nil {
		change(cfg)
	}
	conn, err := pgconn.ConnectConfig(g.Context(), cfg)
	if err == nil {
		conn.Close(g.Context())
	}
	return err
}

// eofConn reports the end of its connection as an error, so that only a close_notify gives io.EOF.
type eofConn struct{ net.Conn }

func (c eofConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, io.EOF) {
		err = errors.New("closed without a close_notify")
	}
	return n, err
}

func (g *group) wantCancelToEndProperly() {
	conn, err := net.Dial("tcp", g.addrs[0])
	g.Must(err)
	defer conn.Close()
	request, _ := new(pgproto3.SSLRequest).Encode(nil)
	conn.Write(request)
	conn.Read(request[:1])
	encrypted := tls.Client(eofConn{conn}, &tls.Config{InsecureSkipVerify: true})
	request, _ = (&pgproto3.CancelRequest{SecretKey: make([]byte, 4)}).Encode(nil)
	encrypted.Write(request)
	_, err = io.ReadAll(encrypted)
	g.Must(err)
}

func TestGateTerminatesTLS(t *testing.T) {
	https := httptest.NewTLSServer(nil) // for its certificate
	https.Close()
	g, file := newGroup(t, 1), filepath.Join(t.TempDir(), "both.pem")
	key, err := x509.MarshalPKCS8PrivateKey(https.TLS.Certificates[0].PrivateKey)
	g.Must(err)
	withBOM := "\ufeff" + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	g.Must(os.WriteFile(file, append([]byte(withBOM),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: https.Certificate().Raw})...), 0o600))
	env := aiontest.Environ(tlsPrefix+"MODE=require", tlsPrefix+"CERT_PATH="+file, tlsPrefix+"KEY_PATH="+file)
	g.tune = func(c *Config) { c.Environ = env }
	g.begin(1)
	g.Must(g.tryConnect("sslmode=verify-full&sslrootcert="+file, nil))
	wantError(t, g.tryConnect("sslmode=disable", nil), "requires TLS")
	g.wantCancelToEndProperly()
	whole, err := os.ReadFile(file)
	g.Must(errors.Join(err, os.WriteFile(file, nil, 0o600)))
	g.awaitCondition(1, "the earlier certificate")
	g.Must(errors.Join(g.tryConnect("sslmode=require", nil), os.WriteFile(file, whole, 0o600)))
	g.Stop(1)
	env = append(env, tlsPrefix+"CLIENT_CA_PATH="+file)
	g.Start(1)
	g.Promote(1)
	wantError(t, g.tryConnect("sslmode=require", nil), "")
}

//test:quick
func TestClientsAtTheGate(t *testing.T) {
	g := newGroup(t, 1)
	c := g.begin(1)
	ctx := g.Context()
	if err := c.CancelRequest(ctx); err != nil || ctx.Err() != nil {
		t.Errorf("a cancel request hangs: %v", err)
	}
	login := g.DBs[1].mirror.Summary().Login
	wantError(t, g.tryConnect("user="+strings.ToUpper(login.User)+"&password="+login.Password, nil), "reserved")
	wantError(t, g.tryConnect("replication=true", nil), "own replication")
	if !manyLoopbacks {
		return
	}
	guesser := func(cfg *pgconn.Config) {
		cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}).DialContext
	}
	for range 6 {
		wantError(t, g.tryConnect("sslmode=disable&password=wrong", guesser), "SQLSTATE 28")
	}
	wantError(t, g.tryConnect("sslmode=disable", guesser), "SQLSTATE 28")
	g.Must(g.tryConnect("sslmode=disable", nil))
}

func TestServerKilledDuringALogin(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1)
	lock := filepath.Join(g.Dir(1), serverName, lockoutsName+".lock")
	g.Must(errors.Join(os.MkdirAll(filepath.Dir(lock), 0o700), os.WriteFile(lock, nil, 0o600)))
	if g.restart().Do(insert(1, 1)); exists(lock) {
		t.Error("the lock is still there")
	}
}

// The server counts a login that breaks off as a wrong password.
//
//test:quick
func TestFailoverLocksNobodyOut(t *testing.T) {
	startup, _ := (&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersionNumber,
		Parameters: map[string]string{"user": aiontest.User, "database": "default"}}).Encode(nil)
	g := newGroup(t, 2)
	halfLogins := func(then func(net.Conn)) {
		for range 8 {
			conn, err := net.Dial("tcp", g.addrs[0])
			g.Must(err)
			t.Cleanup(func() { conn.Close() })
			conn.Write(startup)
			then(conn)
		}
	}
	logIn := func() {
		for range 3 { // the server counts in the background
			g.Must(g.tryConnect("sslmode=disable", nil))
		}
	}
	g.Start(1)
	g.Promote(1)
	halfLogins(func(conn net.Conn) { conn.Close() }) // before the server starts
	g.Start(2)
	g.Follow()
	logIn()
	if manyLoopbacks {
		halfLogins(func(conn net.Conn) { conn.Read(make([]byte, 1)) })
		g.Promote(1)
		logIn()
	}
}
