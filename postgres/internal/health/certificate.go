package health

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
)

const (
	// askLoaded returns when the session last read the settings, in microseconds, or no row without TLS. A new session
	// has the time of its postmaster, which is no later than that of an older session.
	askLoaded = `SELECT (extract(epoch FROM pg_conf_load_time()) * 1e6)::bigint WHERE current_setting('ssl') = 'on'`
	// askCertificate returns the name and the content of the file. The server reads it, because its node may be root.
	askCertificate = `SELECT file, encode(pg_read_binary_file(file, 0, 65536, true), 'hex')
		FROM current_setting('ssl_cert_file') file`
	insufficientPrivilege = "42501"
)

// servedCertificate follows the certificate that a server shows to its clients. No other check would notice that it
// keeps them out: the node uses the Unix socket, and replicas verify nothing.
//
// PostgreSQL reads the file only with its settings, so a file that was renewed since does not count.
type servedCertificate struct {
	server *process.Postmaster
	loaded int64
	file   string
	text   []byte
}

// warning returns why the certificate keeps clients out, or "".
func (c *servedCertificate) warning(ctx context.Context, s *session.Session, p *process.Postmaster) (string, error) {
	rows, err := s.Poll(ctx, pace.Patience, askLoaded)
	if err != nil || len(rows) == 0 {
		return "", err
	}
	if loaded, _ := strconv.ParseInt(rows[0][0], 10, 64); p != c.server || loaded > c.loaded {
		rows, err = s.Poll(ctx, pace.Patience, askCertificate)
		if err != nil && pgwire.Code(err) != insufficientPrivilege {
			return "", err
		}
		c.server, c.loaded = p, loaded
		if len(rows) > 0 && rows[0][1] != "" { // without a readable file, the server keeps what it has
			c.file = plain(rows[0][0])
			c.text, _ = hex.DecodeString(rows[0][1])
		}
	}
	if flaw := flawOfChain(c.text, time.Now()); flaw != "" {
		return fmt.Sprintf("the certificate that PostgreSQL has loaded from %q %s", c.file, flaw), nil
	}
	return "", nil
}

// Go's TLS, and so the proxy, accepts fewer kinds of certificates than OpenSSL does.
const (
	noTLS      = ", so the proxy and other clients in Go cannot use TLS"
	noVerifier = ", so the proxy and other clients in Go cannot verify it"
	noLogin    = ", so clients that verify it cannot log in"
)

// flawOfChain returns what is wrong with the certificates in a PEM file, as the rest of a sentence, or "".
func flawOfChain(text []byte, now time.Time) string {
	chain, err := parseChain(text)
	if err != nil {
		return fmt.Sprintf("has an unsupported form (%s)%s", plain(err.Error()), noTLS)
	} else if len(chain) == 0 {
		return ""
	}
	cert, others := chain[0], chain[1:]
	if !signsHandshakes(cert) {
		return "has an unsupported key, such as RSA-PSS or Ed448" + noTLS
	} else if flaw := flawOf(cert, now); flaw != "" {
		return flaw
	}
	// Clients have their own roots. Of two certificates for one issuer, they take the sound one.
	for range others {
		issuers := slices.DeleteFunc(slices.Clone(others), func(c *x509.Certificate) bool {
			return !bytes.Equal(c.RawSubject, cert.RawIssuer)
		})
		if len(issuers) == 0 || slices.ContainsFunc(issuers, isRoot) {
			break
		}
		i := slices.IndexFunc(issuers, func(c *x509.Certificate) bool { return flawOf(c, now) == "" })
		if i < 0 {
			return "has an intermediate certificate that " + flawOf(issuers[0], now)
		}
		cert = issuers[i]
	}
	return ""
}

// parseChain returns the certificates of a PEM file, which may have the key too.
func parseChain(text []byte) (chain []*x509.Certificate, _ error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue
		}
		var first asn1.RawValue // OpenSSL's own data follows in a TRUSTED CERTIFICATE
		if _, err := asn1.Unmarshal(block.Bytes, &first); err != nil {
			return nil, err
		}
		cert, err := x509.ParseCertificate(first.FullBytes)
		if err != nil {
			return nil, err
		}
		chain = append(chain, cert)
	}
	return chain, nil
}

// flawOf returns why no client could verify a certificate, whichever name and authority it expects, or "".
func flawOf(cert *x509.Certificate, now time.Time) string {
	switch usages := cert.ExtKeyUsage; {
	case now.After(cert.NotAfter):
		return "expired on " + cert.NotAfter.UTC().Format(time.DateOnly) + noLogin
	case now.Add(24 * time.Hour).Before(cert.NotBefore): // this machine's clock may be behind those of the clients
		return "is not valid before " + cert.NotBefore.UTC().Format(time.DateOnly) + noLogin
	case len(usages) > 0 && !slices.Contains(usages, x509.ExtKeyUsageServerAuth) &&
		!slices.Contains(usages, x509.ExtKeyUsageAny):
		return "lacks the usage serverAuth" + noLogin
	case len(cert.UnhandledCriticalExtensions) > 0:
		return "has an unknown critical extension" + noVerifier
	case !isRoot(cert) && slices.Contains(unverifiable, cert.SignatureAlgorithm):
		return "has an unsupported signature, such as SHA-1 or RSA-PSS with a long salt" + noVerifier
	}
	return ""
}

func isRoot(cert *x509.Certificate) bool { return bytes.Equal(cert.RawSubject, cert.RawIssuer) }

func signsHandshakes(cert *x509.Certificate) bool {
	if key, ok := cert.PublicKey.(*ecdsa.PublicKey); ok {
		return key.Curve != elliptic.P224()
	}
	return cert.PublicKeyAlgorithm != x509.UnknownPublicKeyAlgorithm && cert.PublicKeyAlgorithm != x509.DSA
}

// unverifiable lists the signatures that Go does not check.
var unverifiable = []x509.SignatureAlgorithm{x509.UnknownSignatureAlgorithm, x509.MD5WithRSA, x509.SHA1WithRSA,
	x509.ECDSAWithSHA1, x509.DSAWithSHA1, x509.DSAWithSHA256}
