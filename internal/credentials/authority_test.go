package credentials

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/leak"
)

const testSecret = "cluster-secret-0123456789abcdef0123"

func newTestAuthority(t *testing.T, secret string) *Authority {
	t.Helper()
	a, err := NewAuthority([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestAuthorityIsDerivedFromTheSecret(t *testing.T) {
	a, same, other := newTestAuthority(t, testSecret), newTestAuthority(t, testSecret), newTestAuthority(t, testSecret+"2")
	if !bytes.Equal(a.PEM(), same.PEM()) {
		t.Error("the same secret gives different certificates")
	}
	if a.cert.PublicKey.(*ecdsa.PublicKey).Equal(other.cert.PublicKey) {
		t.Error("different secrets give the same key")
	}
	block, rest := pem.Decode(a.PEM())
	if block == nil || len(rest) > 0 || leak.Find(a.PEM(), []byte(testSecret)) != "" {
		t.Errorf("%s", a.PEM())
	}
	if print := Fingerprint(a.Certificate()); len(print) != 32*3-1 || strings.Count(print, ":") != 31 {
		t.Errorf("fingerprint %s", print)
	}
}

func TestIssuedCertificates(t *testing.T) {
	a, other := newTestAuthority(t, testSecret), newTestAuthority(t, testSecret+"2")
	now := time.Now()
	leaf, err := a.issue(apiSubject, []string{"db1.example.com", "10.0.0.1", "::1", ""}, now)
	if err != nil {
		t.Fatal(err)
	}
	for host, good := range map[string]bool{
		"db1.example.com": true, "10.0.0.1": true, "[::1]": true,
		"db2.example.com": false, "10.0.0.2": false, "localhost": false,
	} {
		for _, by := range []*Authority{a, other} {
			pool := x509.NewCertPool()
			pool.AddCert(by.Certificate())
			_, err := leaf.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: pool, CurrentTime: now})
			if (err == nil) != (good && by == a) {
				t.Errorf("%s: %v", host, err)
			}
		}
	}
	// The key of an issued certificate cannot sign others.
	pool := x509.NewCertPool()
	pool.AddCert(a.Certificate())
	forged, err := (&Authority{leaf.Leaf, leaf.PrivateKey.(*ecdsa.PrivateKey)}).issue(apiSubject, []string{"x"}, now)
	if err == nil {
		between := x509.NewCertPool()
		between.AddCert(leaf.Leaf)
		if _, err = forged.Leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: between,
			CurrentTime: now}); err == nil {
			t.Error("a node's certificate signed another one")
		}
	}
}
