package credentials

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

const day = 24 * time.Hour

func served(t *testing.T, c *APICertificate) *x509.Certificate {
	t.Helper()
	cert, err := c.TLS().GetCertificate(nil)
	if err != nil {
		t.Fatal(err)
	}
	return cert.Leaf
}

func TestIssuedAPICertificateIsRenewed(t *testing.T) {
	now := time.Now()
	c, err := IssueAPICertificate(newTestAuthority(t, testSecret), []string{"localhost"}, now, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	first := served(t, c)
	now = now.Add(issuedLifetime*2/3 - time.Hour)
	c.Refresh(now)
	if served(t, c) != first {
		t.Error("renewed too soon")
	}
	now = now.Add(2 * time.Hour)
	c.Refresh(now)
	second := served(t, c)
	if second == first || second.NotAfter.Before(now.Add(issuedLifetime-time.Minute)) ||
		second.SerialNumber.Cmp(first.SerialNumber) == 0 {
		t.Error("not renewed")
	}
	if err := c.SetAuthority(newTestAuthority(t, testSecret), now); err != nil || served(t, c) != second {
		t.Errorf("the same authority issued another certificate: %v", err)
	}
	other := newTestAuthority(t, testSecret+"2")
	if err := c.SetAuthority(other, now); err != nil || served(t, c).CheckSignatureFrom(other.Certificate()) != nil {
		t.Errorf("the new authority did not sign: %v", err)
	}
}

// writePair writes a self-signed certificate that expires at end, and its key.
func writePair(t *testing.T, certFile, keyFile, name string, end time.Time) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(7), DNSNames: []string{name},
		NotBefore: end.Add(-100 * day), NotAfter: end}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	write(t, certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	write(t, keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}))
}

func write(t *testing.T, path string, raw []byte) {
	t.Helper()
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestAPICertificateFilesAreReloaded(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	now := time.Now()
	writePair(t, certFile, keyFile, "one", now.Add(60*day))
	var log strings.Builder
	c, err := LoadAPICertificate(certFile, keyFile, now, hclog.New(&hclog.LoggerOptions{Output: &log}))
	if err != nil {
		t.Fatal(err)
	}
	if got := served(t, c).DNSNames[0]; got != "one" {
		t.Errorf("serves %s", got)
	}
	for what, spoil := range map[string]func(){
		"an empty key":   func() { write(t, keyFile, nil) },
		"garbage":        func() { write(t, certFile, []byte("garbage")) },
		"no certificate": func() { _ = os.Remove(certFile) },
		"an expired one": func() { writePair(t, certFile, keyFile, "past", now.Add(-time.Hour)) },
		"another's key":  func() { writePair(t, certFile, filepath.Join(dir, "other.pem"), "x", now.Add(60*day)) },
		"a public key":   func() { _ = os.Chmod(keyFile, 0o644); write(t, certFile, []byte("x")) },
	} {
		_ = os.Chmod(keyFile, 0o600)
		writePair(t, certFile, keyFile, "two", now.Add(60*day))
		c.Refresh(now)
		if s := c.Status(now); served(t, c).DNSNames[0] != "two" || s.Fault != "" {
			t.Fatalf("before %s: serves %v, fault %q", what, served(t, c).DNSNames, s.Fault)
		}
		spoil()
		before := strings.Count(log.String(), "[ERROR]")
		for range 3 {
			c.Refresh(now)
		}
		if s := c.Status(now); served(t, c).DNSNames[0] != "two" || s.Fault == "" ||
			!strings.Contains(log.String(), s.Fault) {
			t.Errorf("%s: serves %v, fault %q", what, served(t, c).DNSNames, s.Fault)
		}
		if n := strings.Count(log.String(), "[ERROR]") - before; n != 1 {
			t.Errorf("%s: %d lines in the log:\n%s", what, n, log.String())
		}
	}
}

func TestUnusableAPICertificateFiles(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	load := func(certFile string) error {
		_, err := LoadAPICertificate(certFile, keyFile, time.Now(), hclog.NewNullLogger())
		return err
	}
	if err := load(certFile); err == nil || !strings.Contains(err.Error(), certFile) {
		t.Errorf("missing: %v", err)
	}
	writePair(t, certFile, keyFile, "past", time.Now().Add(-time.Minute))
	if err := load(certFile); err == nil || !strings.Contains(err.Error(), "expired") {
		t.Errorf("expired: %v", err)
	}
	if err := load(dir); err == nil {
		t.Error("a directory was accepted as a certificate")
	}
}

func TestAPICertificateStatus(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for left, warning := range map[time.Duration]string{
		90 * day:                    "",
		ExpiryWarning:               "",
		ExpiryWarning - time.Second: "expires on 2026-03-31",
		time.Second:                 "expires on 2026-03-01",
		0:                           "expired on 2026-03-01",
		-time.Minute:                "expired on 2026-03-01",
	} {
		c := &APICertificate{}
		c.current.Store(&apiCertificate{cert: &tls.Certificate{Leaf: &x509.Certificate{NotAfter: now.Add(left)}},
			fault: "a fault"})
		s := c.Status(now)
		if s.ExpiresS != int64(left/time.Second) || !s.NotAfter.Equal(now.Add(left)) || s.Fault != "a fault" ||
			(warning == "") != (s.Warning == "") || !strings.Contains(s.Warning, warning) {
			t.Errorf("%s left: %+v", left, s)
		}
	}
}

func TestAPISpeaksTLS13Only(t *testing.T) {
	a := newTestAuthority(t, testSecret)
	c, err := IssueAPICertificate(a, []string{"127.0.0.1"}, time.Now(), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", c.TLS())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_ = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
	}()
	pool := x509.NewCertPool()
	pool.AddCert(a.Certificate())
	for version, good := range map[uint16]bool{tls.VersionTLS12: false, tls.VersionTLS13: true} {
		conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{
			RootCAs: pool, MinVersion: version, MaxVersion: version, NextProtos: []string{"h2", "http/1.1"},
		})
		if (err == nil) != good {
			t.Errorf("version %x: %v", version, err)
		}
		if err == nil {
			if p := conn.ConnectionState().NegotiatedProtocol; p != "http/1.1" {
				t.Errorf("protocol %s", p)
			}
			_ = conn.Close()
		}
	}
}

func TestHosts(t *testing.T) {
	one := Hosts(&net.TCPAddr{IP: net.IPv4(10, 0, 0, 9), Port: 1}, "db1.example.com:7700", "10.0.0.9:7600", "[::]:1", "")
	for host, want := range map[string]int{"localhost": 1, "127.0.0.1": 1, "::1": 1, "10.0.0.9": 1,
		"db1.example.com": 1, "::": 0, "": 0} {
		if n := len(slices.DeleteFunc(slices.Clone(one), func(h string) bool { return h != host })); n != want {
			t.Errorf("%q occurs %d times, want %d: %q", host, n, want, one)
		}
	}
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Skip(err)
	}
	all := Hosts(&net.TCPAddr{IP: net.IPv6unspecified})
	for _, a := range addrs {
		if ip := a.(*net.IPNet).IP.String(); !slices.Contains(all, ip) {
			t.Errorf("%s is missing: %q", ip, all)
		}
	}
}

func TestIssuedAPICertificateIsRenewedAfterTheClockWasAhead(t *testing.T) {
	now := time.Now()
	for ahead, renewed := range map[time.Duration]bool{time.Minute: false, clockSlack: true, 3650 * day: true} {
		c, err := IssueAPICertificate(newTestAuthority(t, testSecret), nil, now.Add(ahead), hclog.NewNullLogger())
		if err != nil {
			t.Fatal(err)
		}
		first := served(t, c)
		c.Refresh(now)
		second := served(t, c)
		if c.Refresh(now); (second != first) != renewed || served(t, c) != second || second.NotBefore.After(now) {
			t.Errorf("ahead by %v: the certificate begins at %v", ahead, served(t, c).NotBefore)
		}
	}
}
