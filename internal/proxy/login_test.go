package proxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

func TestLogin(t *testing.T) {
	r := newRig(t)
	_, err := dial(t, r.address, "app", "wrong", "")
	expectError(t, err, "28P01", "password authentication failed")
	trusted, err := dial(t, r.address, "trusted", "", "require_auth=none")
	check(t, err)
	r.moves(trusted)
	_, err = dial(t, r.address, "app", password, "options="+strings.Repeat("x", maxLoginBytes))
	if err == nil {
		t.Error("a login beyond the limit has succeeded")
	}
	tooLong := binary.BigEndian.AppendUint32(nil, maxLoginBytes+1)
	if got := lastWords(t, r.address, tooLong); !strings.Contains(got, codeLimit) {
		t.Errorf("a login beyond the limit: %q", got)
	}
	future := encode(nil, &pgproto3.StartupMessage{ProtocolVersion: 3<<16 | 9999,
		Parameters: map[string]string{"user": "trusted", "database": "postgres", "_pq_.x": "1"}}, &pgproto3.Terminate{})
	if got := lastWords(t, r.address, future); !strings.HasPrefix(got, "v\x00\x00\x00\x13\x00\x03\x00\x02") ||
		!strings.HasSuffix(got, "Z\x00\x00\x00\x05I") {
		t.Errorf("a later protocol: %q", got)
	}
}

func TestProxyLendsNoPasswordOfItsOwn(t *testing.T) {
	t.Setenv("PGPASSWORD", password)
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{})
	request := encode(nil, &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters: map[string]string{"user": "app", "database": "postgres"}},
		&pgproto3.PasswordMessage{}, &pgproto3.Terminate{})
	if got := lastWords(t, r.address, request); !strings.Contains(got, "28P01") {
		t.Errorf("a login with an empty password: %q", got)
	}
}

func TestCertificateOfTheProxyAdmitsNobody(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	r := startRig(t, server, "127.0.0.1:0",
		Config{Server: "sslcert=" + home + "/server.crt sslkey=" + home + "/server.key"})
	_, err := dial(t, r.address, "trusted", "", "")
	expectError(t, err, codeRefused, "for no password")
	r.connect("app")
}

// demandCertificate puts a front before a server that accepts only TLS with a client's certificate, as a tunnel does.
func demandCertificate(t *testing.T, server string) string {
	pair, err := tls.LoadX509KeyPair(home+"/server.crt", home+"/server.key")
	check(t, err)
	return tunnel(t, pair, tls.RequireAnyClientCert, func() (net.Conn, error) { return net.Dial("tcp", server) })
}

// tunnel accepts direct TLS with a certificate, and joins each connection to a new one.
func tunnel(t *testing.T, pair tls.Certificate, auth tls.ClientAuthType, connect func() (net.Conn, error)) string {
	front, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair},
		ClientAuth: auth, NextProtos: []string{alpnProtocol}})
	check(t, err)
	t.Cleanup(func() { front.Close() })
	go func() {
		for client, err := front.Accept(); err == nil; client, err = front.Accept() {
			if back, err := connect(); err == nil {
				go func() { io.Copy(back, client); back.Close() }()
				go func() { io.Copy(client, back); client.Close() }()
			}
		}
	}()
	return front.Addr().String()
}

// The certificate admits nobody, although the settings do not name it. Cancel requests show it too.
func TestCertificateFromTheEnvironment(t *testing.T) {
	server := realServers(t).guarded
	t.Setenv("PGSSLCERT", home+"/server.crt")
	t.Setenv("PGSSLKEY", home+"/server.key")
	r := startRig(t, server, "127.0.0.1:0", Config{Server: "sslmode=require sslnegotiation=direct"})
	front := demandCertificate(t, server)
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address = 2, front })
	_, err := dial(t, r.address, "trusted", "", "")
	expectError(t, err, codeRefused, "for no password")
	c := r.connect("app")
	result := c.start("select pg_sleep(20), 'behind a tunnel'")
	r.direct().untilRunning("behind a tunnel")
	check(t, c.CancelRequest(t.Context()))
	expectError(t, <-result, codeCanceled, "user request")
}

// RFC 5929 defines no channel binding for Ed25519. The server behind the tunnel has TLS too, so it offers a binding.
func TestCertificateWithoutAChannelBinding(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	public, key, err := ed25519.GenerateKey(nil)
	check(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	check(t, err)
	front := tunnel(t, tls.Certificate{Certificate: [][]byte{cert}, PrivateKey: key}, tls.NoClientCert,
		func() (net.Conn, error) {
			back, err := net.Dial("tcp", server)
			if err != nil {
				return nil, err
			}
			back.Write(encode(nil, &pgproto3.SSLRequest{}))
			back.Read(make([]byte, 1))
			return tls.Client(back, &tls.Config{InsecureSkipVerify: true}), nil
		})
	behindFront := func(binding string) *rig {
		r := startRig(t, server, "127.0.0.1:0",
			Config{Server: "sslmode=require sslnegotiation=direct channel_binding=" + binding})
		r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address = 2, front })
		return r
	}
	behindFront("prefer").connect("app").expect("select ssl from pg_stat_ssl where pid = pg_backend_pid()", "t")
	_, err = dial(t, behindFront("require").address, "app", password, "")
	expectError(t, err, codeCannotConnect, "channel binding required")
}

// breakTLS returns an address of a server that offers TLS, and then shows a certificate that nobody can read.
func breakTLS(t *testing.T, server string) string {
	pair, err := tls.LoadX509KeyPair(home+"/server.crt", home+"/server.key")
	check(t, err)
	pair.Certificate = [][]byte{[]byte("unreadable")}
	front, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { front.Close() })
	go func() {
		for client, err := front.Accept(); err == nil; client, err = front.Accept() {
			first := make([]byte, 8)
			io.ReadFull(client, first)
			if binary.BigEndian.Uint32(first[4:]) == requestTLS {
				client.Write([]byte("S"))
				tls.Server(client, &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake()
				client.Close()
			} else if back, err := net.Dial("tcp", server); err == nil {
				back.Write(first)
				go func() { io.Copy(back, client); back.Close() }()
				go func() { io.Copy(client, back); client.Close() }()
			}
		}
	}()
	return front.Addr().String()
}

const askEncrypted = "select ssl from pg_stat_ssl where pid = pg_backend_pid()"

func (r *rig) expectReady(want int) {
	r.t.Helper()
	answer := httptest.NewRecorder()
	r.Handler().ServeHTTP(answer, httptest.NewRequestWithContext(r.t.Context(), "GET", "/ready", nil))
	if answer.Code != want {
		r.t.Errorf("/ready answers %d, want %d: %s", answer.Code, want, answer.Body)
	}
}

func TestPlainTextAfterAFailedHandshakeIsLogged(t *testing.T) {
	t.Parallel()
	const warning = "a session goes on in plain text"
	server := realServers(t).guarded
	r := startRig(t, server, "127.0.0.1:0", Config{Server: "sslmode=prefer"})
	if r.connect("app").expect(askEncrypted, "t"); strings.Contains(r.logged.String(), warning) {
		t.Errorf("a warning about an encrypted session: %s", r.logged.String())
	}
	r = startRig(t, server, "127.0.0.1:0", Config{Server: "sslmode=prefer"},
		func(s *api.PrimaryState) { s.Address = breakTLS(t, server) })
	if r.connect("app").expect(askEncrypted, "f"); !strings.Contains(r.logged.String(), warning) {
		t.Errorf("no warning: %s", r.logged.String())
	}
	_, err := dial(t, r.address, "app", "wrong", "")
	expectError(t, err, "28P01", "password")
	r.expectReady(200)
}

func TestProxyWhoseTLSFailsIsNotReady(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	r := startRig(t, server, "127.0.0.1:0", Config{Server: "sslmode=require"},
		func(s *api.PrimaryState) { s.Address = breakTLS(t, server) })
	_, err := dial(t, r.address, "app", password, "")
	expectError(t, err, codeCannotConnect, "certificate")
	r.expectReady(503)
	failed := *r.lastTLSFailure.Load()
	if failed.at = failed.at.Add(-tlsDoubt); failed.holdsFor(failed.address) {
		t.Error("a proxy that gets no logins would never be ready again")
	}
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address = 2, server })
	r.expectReady(200)
}

func TestReadsAvoidAReplicaWhoseTLSFails(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	r := startReadRig(t, server, Config{Server: "sslmode=require", Reads: &ReadConfig{}})
	r.report(2, func(s *api.ReadState) { s.Address = breakTLS(t, server) })
	for range 4 {
		r.connect("app").expect(askEncrypted, "t")
	}
	r.report(3, func(s *api.ReadState) { s.Address = breakTLS(t, server) })
	_, err := dial(t, r.address, "app", password, "")
	expectError(t, err, codeCannotConnect, "certificate")
	r.primary.expectReady(200)
}

func TestServersAreVerified(t *testing.T) {
	t.Parallel()
	server, other := realServers(t).guarded, t.TempDir()+"/other"
	check(t, writeCertificate(other))
	r := startRig(t, server, "127.0.0.1:0", Config{Server: "sslmode=verify-full sslrootcert=" + other + ".crt"})
	_, err := dial(t, r.address, "app", password, "")
	expectError(t, err, codeCannotConnect, "certificate")
	for _, settings := range []string{"password=x", "host=/tmp", "sslmode=maybe", "postgres://"} {
		if _, err := New(Config{Nodes: []Node{r.node}, Server: settings}); err == nil {
			t.Errorf("the settings %q are accepted", settings)
		}
	}
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Address = 2, "/tmp:5432" })
	_, err = dial(t, r.address, "app", password, "")
	expectError(t, err, codeCannotConnect, "want HOST:PORT")
}

func TestCancelKeySurvivesAMove(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	r := startRig(t, server, "127.0.0.1:0",
		Config{Server: "sslmode=verify-full channel_binding=require sslrootcert=" + home + "/server.crt"})
	for version, size := range map[string]int{"3.0": shortSecretBytes, "3.2": longSecretBytes} {
		c := r.connect("app", "max_protocol_version="+version)
		c.expect("select ssl from pg_stat_ssl where pid = pg_backend_pid()", "t")
		if r.moves(c); len(c.SecretKey()) != size {
			t.Errorf("protocol %s has a key of %d bytes", version, len(c.SecretKey()))
		}
		result := c.start("select pg_sleep(20), 'cancel " + version + "'")
		r.direct().untilRunning("cancel " + version)
		check(t, c.CancelRequest(t.Context()))
		expectError(t, <-result, codeCanceled, "user request")
		c.must("select 1")
	}
}

// remoteListener listens on loopback, and claims another address.
type remoteListener struct{ net.Listener }

func (remoteListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero} }

func TestOtherMachinesNeedTLSAndAPassword(t *testing.T) {
	r := newRig(t)
	l, err := Listen("127.0.0.1:0")
	check(t, err)
	if err := r.CheckAddress(remoteListener{l}.Addr()); err == nil {
		t.Error("the proxy would listen on all addresses without TLS")
	}
	cert, err := tls.LoadX509KeyPair(home+"/server.crt", home+"/server.key")
	check(t, err)
	p, err := New(Config{Nodes: []Node{r.node}, TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
	check(t, err)
	done := make(chan error)
	go func() { done <- p.Serve(t.Context(), remoteListener{l}) }()
	t.Cleanup(func() { check(t, <-done) })
	address, verified := l.Addr().String(), "sslmode=verify-full&sslrootcert="+home+"/server.crt"
	_, err = dial(t, address, "app", password, "sslmode=disable")
	expectError(t, err, codeRefused, "requires TLS")
	_, err = dial(t, address, "trusted", "", verified)
	expectError(t, err, codeRefused, "for no password")
	c, err := dial(t, address, "app", password, verified)
	check(t, err)
	c.expect("select 1", "1")
}

func TestUnixSocket(t *testing.T) {
	t.Parallel()
	server := realServers(t).guarded
	dir, err := os.MkdirTemp(home, "")
	check(t, err)
	killed, err := net.Listen("unix", dir+"/.s.PGSQL.5432")
	check(t, err)
	killed.(*net.UnixListener).SetUnlinkOnClose(false)
	killed.Close()
	r := startRig(t, server, dir+"/.s.PGSQL.5432", Config{})
	if _, err := Listen(r.address); err == nil {
		t.Error("a second proxy has taken the socket")
	}
	conn, err := pgconn.Connect(t.Context(), "user=trusted dbname=postgres port=5432 host="+dir)
	check(t, err)
	r.moves(&client{conn, t})
}

func TestLimitsAndWaiting(t *testing.T) {
	t.Parallel()
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{MaxSessions: 2})
	r.connect("app")
	r.phase(api.PhaseNone)
	waiting := make(chan error)
	go func() { _, err := dial(t, r.address, "app", password, "sslmode=disable"); waiting <- err }()
	eventually(t, "a login waits", func() bool {
		page := httptest.NewRecorder()
		r.Handler().ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
		return strings.Contains(page.Body.String(), "\naiondb_ha_proxy_waiting_sessions 1\n")
	})
	_, err := dial(t, r.address, "app", password, "")
	expectError(t, err, codeTooMany, "--max-sessions")
	r.replace()
	check(t, <-waiting)

	r = startRig(t, r.server, "127.0.0.1:0", Config{Wait: 50 * time.Millisecond})
	r.phase(api.PhaseNone)
	_, err = dial(t, r.address, "app", password, "")
	expectError(t, err, codeNotNow, "no primary within 50ms")
}

func TestStopLetsTransactionsEnd(t *testing.T) {
	r := newRig(t)
	table, idle, open := r.table("id int"), r.connect("app"), r.connect("app")
	open.must("begin; insert into " + table + " values (1)")
	r.stop()
	r.until("open", 1, func(*session) bool { return true })
	idle.expectClosed("the proxy stops")
	open.must("commit")
	open.expectClosed("the proxy stops")
	r.direct().expect("select count(*) from "+table, "1")
}

func TestLargeMessagesPassInPieces(t *testing.T) {
	const size = 32 << 20
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: "sslmode=disable"}) // alone, to count memory
	c := r.connect("app")
	c.expect("select length('"+strings.Repeat("x", 3*bufferBytes)+"')", "24576")
	check(t, c.SyncConn(c.ctx()))
	var before, after runtime.MemStats
	buf := make([]byte, bufferBytes)
	runtime.ReadMemStats(&before)
	c.exchange(0, &pgproto3.Query{String: "select repeat('x', 32 << 20)"})
	for read := 0; read < size; {
		n, err := c.Conn().Read(buf)
		check(t, err)
		read += n
	}
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > size/8 {
		t.Errorf("a row of %d bytes has taken %d bytes of memory", size, after.TotalAlloc-before.TotalAlloc)
	}
}
