package postgres

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"path/filepath"
	"time"
)

// The files that PostgreSQL uses for TLS by default.
const certificateFile, keyFile = "server.crt", "server.key"

// enableTLS gives a new database a certificate, and returns the settings that use it. Direct streams need TLS. It
// returns "" for programs that were built without.
func (s *server) enableTLS(ctx context.Context, dir string) (settings string, _ error) {
	if _, err := s.programs.Run(ctx, "postgres", "-C", "ssl", "-D", dir, "-c", "ssl=on"); err != nil {
		s.cfg.Logger.Warn("this PostgreSQL has no TLS, so all WAL goes through the nodes", "error", err)
		return "", ctx.Err()
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	// Nobody checks the dates, and nobody renews the certificate. RFC 5280 has this date for "no end".
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "aiondb-ha"}, NotBefore: time.Now().Add(-24 * time.Hour),
		NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return "", err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return "", err
	}
	write := func(name, kind string, der []byte) error {
		return s.account.WriteUnsynced(filepath.Join(dir, name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return "ssl = on                        # replicas need it to stream directly\n",
		errors.Join(write(certificateFile, "CERTIFICATE", certificate), write(keyFile, "PRIVATE KEY", private))
}
