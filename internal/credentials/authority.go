package credentials

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/transport"
)

const (
	// labelAuthority is the label for deriving the key of the API's authority.
	labelAuthority = "api ca ecdsa-p256"
	// issuedLifetime is how long a certificate that a node issues for itself is
	// valid; the node replaces it when a third of that is left.
	issuedLifetime = 90 * 24 * time.Hour
	// clockSlack is how far the clock of a client may be behind.
	clockSlack = time.Hour
	// serialBits is the size of random serial numbers.
	serialBits = 120
	// maxCandidates bounds the attempts to derive a key. One fails with a
	// probability of 2^-32.
	maxCandidates = 8

	// The subjects of issued certificates.
	apiSubject, databaseSubject = "aiondb-ha API", "aiondb-ha database"
)

// AuthorityFile is the name that the manual and the set-up give the file with the authority's certificate.
const AuthorityFile = "aiondb-ha-ca.pem"

// Authority signs the certificates that nodes issue for their own APIs and databases. It is
// derived from the cluster secret: all nodes have the same one, and a client
// that trusts it trusts every node.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewAuthority derives the authority of a cluster secret. The same secret gives
// the same certificate, byte for byte.
func NewAuthority(secret []byte) (*Authority, error) {
	if len(secret) == 0 {
		return nil, errors.New("no authority can be derived from an empty cluster secret: set the secret")
	}
	key, err := deriveP256(secret, labelAuthority)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "aiondb-ha API authority"},
		NotBefore:             time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:              time.Date(2099, 12, 31, 23, 59, 59, 0, time.UTC),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	// Without a random source the signature depends only on key and content
	// (RFC 6979), so the fingerprint that people compare never changes.
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("create the certificate of the API authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse the certificate of the API authority: %w", err)
	}
	return &Authority{cert, key}, nil
}

// deriveP256 derives a private key, skipping candidates that are not valid
// scalars of the curve.
func deriveP256(secret []byte, label string) (*ecdsa.PrivateKey, error) {
	var last error
	for i := range maxCandidates {
		raw, err := hkdf.Key(sha256.New, secret, []byte(transport.DerivationSalt), fmt.Sprintf("%s %d", label, i), 32)
		if err != nil {
			return nil, err
		}
		key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw)
		if err == nil {
			return key, nil
		}
		last = err
	}
	return nil, fmt.Errorf("derive a key: %w", last)
}

// Certificate returns the certificate of the authority.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// PEM returns the certificate of the authority as PEM, for files of trusted CAs.
func (a *Authority) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// Fingerprint returns the SHA-256 of a certificate as tools print it: AB:CD:….
func Fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return strings.ReplaceAll(fmt.Sprintf("% X", sum), " ", ":")
}

// dnsName matches the names that a certificate can have. A machine may have another one.
var dnsName = regexp.MustCompile(`^[\w.-]+$`)

// RejectDatabase is a tls.Config.VerifyConnection for clients of the API. It rejects the certificate of a database,
// whose key is in the backups of that database.
func RejectDatabase(state tls.ConnectionState) error {
	if len(state.PeerCertificates) > 0 && state.PeerCertificates[0].Subject.CommonName == databaseSubject {
		return errors.New("the server has the certificate of a database, not that of a node's API")
	}
	return nil
}

// issue returns a certificate with a new key for hosts, which are names and IP
// addresses.
func (a *Authority) issue(subject string, hosts []string, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), serialBits))
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial.Add(serial, big.NewInt(1)),
		Subject:      pkix.Name{CommonName: subject},
		NotBefore:    now.Add(-clockSlack),
		NotAfter:     now.Add(issuedLifetime),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		ip := net.ParseIP(host)
		if ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		}
		// Before version 15, libpq looks for an IP address among the names.
		if dnsName.MatchString(host) && (ip == nil || subject == databaseSubject) {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der, a.cert.Raw}, PrivateKey: key, Leaf: parsed}, nil
}
