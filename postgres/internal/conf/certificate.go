package conf

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// The files that PostgreSQL uses for TLS by default.
	CertificateFile, keyFile = "server.crt", "server.key"
	// renewable is the first line of a certificate or key that the node may replace. Any other one is an operator's, or
	// is from an earlier release and may be the only one that clients trust.
	renewable = "# aiondb-ha renews this file as long as server.crt and server.key both begin with this line.\n"
)

// EnableTLS gives a new database a certificate, and returns the settings that use it. Direct streams need TLS. It
// returns "" for programs that were built without.
func EnableTLS(ctx context.Context, home *process.Home, dir string) (settings string, _ error) {
	if _, err := home.Programs().Run(ctx, "postgres", "-C", "ssl", "-D", dir, "-c", "ssl=on"); err != nil {
		home.Log.Warn("this PostgreSQL has no TLS, so all WAL goes through the nodes", "error", err)
		return "", ctx.Err()
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	// Only a node with an authority replaces this certificate. RFC 5280 has this date for "no end".
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "aiondb-ha"}, NotBefore: time.Now().Add(-24 * time.Hour),
		NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return "", err
	}
	texts, err := encodePair(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	for name, text := range texts {
		err = errors.Join(err, home.Account().WriteUnsynced(filepath.Join(dir, name), text))
	}
	return "ssl = on                        # replicas need it to stream directly\n", err
}

// encodePair returns the contents of the two files by their names.
func encodePair(pair *tls.Certificate) (map[string][]byte, error) {
	private, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return nil, err
	}
	chain := []byte(renewable)
	for _, der := range pair.Certificate {
		chain = append(chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	key := append([]byte(renewable), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return map[string][]byte{CertificateFile: chain, keyFile: key}, nil
}

// renewCertificate gives the server the node's current certificate, and reports whether a file has changed.
func (a *Access) renewCertificate() (changed bool, err error) {
	if a.Certificate == nil {
		return false, nil
	}
	texts, err := encodePair(a.Certificate())
	if err != nil || !a.outdated(texts) {
		return false, err
	}
	// The server does not start with half a pair, so a full disk must fail before the first file is replaced.
	for name, text := range texts {
		err = cmp.Or(err, a.Server.Account().WriteFile(a.Server.DataPath(name+".new"), text))
	}
	for name := range texts {
		if err == nil {
			err = durable.Rename(a.Server.DataPath(name+".new"), a.Server.DataPath(name))
		}
	}
	return err == nil, err
}

// outdated reports whether the files differ from texts, and each of them is renewable or missing.
func (a *Access) outdated(texts map[string][]byte) (differs bool) {
	for name, text := range texts {
		path := a.Server.DataPath(name)
		if files.IsLink(path) {
			return false
		}
		has, err := os.ReadFile(path)
		if !errors.Is(err, os.ErrNotExist) && !bytes.HasPrefix(has, []byte(renewable)) {
			return false
		}
		differs = differs || !bytes.Equal(has, text)
	}
	return differs
}
