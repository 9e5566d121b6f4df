package health

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// askCertificate returns the name and the content of the server's certificate file, or no row without TLS. The server
// reads the file, because its node may be root.
const askCertificate = `SELECT file, encode(pg_read_binary_file(file, 0, 65536, true), 'hex')
	FROM current_setting('ssl_cert_file') file WHERE current_setting('ssl') = 'on'`

// certificateWarning returns why the server's certificate keeps clients out, or "". No other check would notice that:
// the node uses the Unix socket, and replicas verify nothing.
func (r *Reviewer) certificateWarning(ctx context.Context) (string, error) {
	rows, err := r.Chores.Poll(ctx, pace.Patience, askCertificate)
	if pgwire.Code(err) == insufficientPrivilege {
		return "PostgreSQL cannot read its certificate, and would not start: " + plain(err.Error()), nil
	} else if err != nil || len(rows) == 0 {
		return "", err
	}
	text, err := hex.DecodeString(rows[0][1])
	if flaw := flawOfChain(text, time.Now()); flaw != "" {
		return fmt.Sprintf("the certificate in %q %s", plain(rows[0][0]), flaw), nil
	}
	return "", err
}

const insufficientPrivilege = "42501"

// flawOfChain returns what is wrong with the certificates in a PEM file, as the rest of a sentence, or "". Go's TLS,
// and so the proxy, accepts fewer kinds than OpenSSL does.
func flawOfChain(text []byte, now time.Time) string {
	const noTLS = ", so the proxy and other clients in Go cannot use TLS"
	leaf := true
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" { // the key may be in the same file
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		switch {
		case err != nil:
			return fmt.Sprintf("has an unsupported form (%s)%s", plain(err.Error()), noTLS)
		case leaf && !signsHandshakes(cert):
			return "has an unsupported key, such as RSA-PSS or Ed448" + noTLS
		case leaf && now.After(cert.NotAfter):
			return "expired on " + cert.NotAfter.UTC().Format(time.DateOnly) + ", so clients that verify it cannot log in"
		case leaf && now.Add(24*time.Hour).Before(cert.NotBefore): // the clock of its issuer may be ahead
			return "is not valid before " + cert.NotBefore.UTC().Format(time.DateOnly) +
				", so clients that verify it cannot log in"
		case bytes.Equal(cert.RawSubject, cert.RawIssuer): // nobody checks the signature of a root
		case slices.Contains(unverifiable, cert.SignatureAlgorithm):
			return "has an unsupported signature, such as SHA-1 or RSA-PSS with a long salt, so the proxy and other " +
				"clients in Go cannot verify it"
		}
		leaf = false
	}
	return ""
}

func signsHandshakes(cert *x509.Certificate) bool {
	if key, ok := cert.PublicKey.(*ecdsa.PublicKey); ok {
		return key.Curve != elliptic.P224()
	}
	return cert.PublicKeyAlgorithm != x509.UnknownPublicKeyAlgorithm && cert.PublicKeyAlgorithm != x509.DSA
}

// unverifiable lists the signatures that Go does not check.
var unverifiable = []x509.SignatureAlgorithm{x509.UnknownSignatureAlgorithm, x509.MD5WithRSA, x509.SHA1WithRSA,
	x509.ECDSAWithSHA1, x509.DSAWithSHA1, x509.DSAWithSHA256}
