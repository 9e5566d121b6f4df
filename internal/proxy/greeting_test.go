package proxy

import (
	"crypto/tls"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestDirectTLS(t *testing.T) {
	plain := newRig(t)
	cert, err := tls.LoadX509KeyPair(home+"/server.crt", home+"/server.key")
	check(t, err)
	r := startRig(t, plain.server, "127.0.0.1:0", Config{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
	direct := "sslnegotiation=direct&sslmode=verify-full&sslrootcert=" + home + "/server.crt"
	c := r.connect("app", direct)
	if r.moves(c); c.Conn().(*tls.Conn).ConnectionState().NegotiatedProtocol != "postgresql" {
		t.Error("the proxy has not confirmed the protocol, which libpq requires")
	}

	nameless, err := tls.Dial("tcp", r.address, &tls.Config{InsecureSkipVerify: true})
	check(t, err)
	defer nameless.Close()
	if answer, _ := io.ReadAll(nameless); !strings.Contains(string(answer), "ALPN") {
		t.Errorf("without ALPN: %q", answer)
	}
	web := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	if _, err := tls.Dial("tcp", r.address, web); err == nil {
		t.Error("the proxy accepts another protocol")
	}
	r.expectLogged("the TLS handshake with the client has failed")

	if _, err := dial(t, plain.address, "app", password, direct); err == nil {
		t.Error("a proxy without a certificate has accepted TLS")
	}
	plain.expectLogged("the proxy has no certificate")
}

func TestEachRefusedLoginIsLoggedWithItsClient(t *testing.T) {
	r := newRig(t)
	const logins = 8
	for range logins {
		lastWords(t, r.address, encode(nil, &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30,
			Parameters: map[string]string{"user": "x\n\x1b[2J", "database": strings.Repeat("d", 5000)}},
			&pgproto3.PasswordMessage{Password: password}))
	}
	line := regexp.MustCompile(`refused a login with SQLSTATE 28P01: client=(127\.0\.0\.1:\d+) .* user="x\\n\\x1b\[2J"`)
	clients, logged := map[string]bool{}, r.logged.String()
	for _, match := range line.FindAllStringSubmatch(logged, -1) {
		clients[match[1]] = true
	}
	if len(clients) != logins || clients[r.address] || strings.Contains(logged, "\x1b") || len(logged) > logins*2000 {
		t.Errorf("%d of %d clients are in the log", len(clients), logins)
	}
}
