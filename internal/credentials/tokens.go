package credentials

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// MinTokenLen and MaxTokenLen bound an API token, in bytes.
	MinTokenLen = protocol.MinSecretLen
	MaxTokenLen = 512
	// MaxTokens bounds the accepted tokens of each scope. Each person and program can have one.
	MaxTokens = 64

	// The labels for deriving the tokens and the password; see transport.DerivationSalt.
	labelAdminToken  = "api token admin"
	labelReadToken   = "api token read"
	labelPostgres    = "postgresql replication"
	derivedTokenSize = 32 // bytes
)

var errToken = fmt.Errorf("want %d to %d letters, digits or -._~+/= without blanks: make one with `aiondb-ha token`",
	MinTokenLen, MaxTokenLen)

// Tokens are the API tokens that an operator has set. Tokens derived from the
// cluster secret are accepted besides them.
type Tokens struct {
	Admin []protocol.Secret // may do everything; at most MaxTokens
	Read  []protocol.Secret // may change nothing; at most MaxTokens
	// Required demands a token on loopback too. Any Admin or Read token implies it.
	Required bool
	// Unusable is why new tokens could not be read. A running node then keeps its old ones, and
	// still takes new secrets and certificates.
	Unusable error
}

// Validate reports everything that is wrong with the tokens. clusterSecrets must
// not be used as tokens, because clients would learn them. No token appears in
// the error.
func (t Tokens) Validate(clusterSecrets ...[]byte) error {
	var faults []error
	t.check(clusterSecrets, func(_ string, err error) { faults = append(faults, err) })
	return errors.Join(faults...)
}

func (t Tokens) check(clusterSecrets [][]byte, fault func(field string, err error)) {
	if t.Unusable != nil {
		fault("API", t.Unusable)
		return
	}
	seen := make(map[string]bool)
	for _, secret := range clusterSecrets {
		seen[string(secret)] = true
	}
	for _, list := range []struct {
		field, name string
		tokens      []protocol.Secret
	}{{"API.Admin", "admin", t.Admin}, {"API.Read", "read", t.Read}} {
		if len(list.tokens) > MaxTokens {
			fault(list.field, fmt.Errorf("%d %s tokens: at most %d are accepted", len(list.tokens), list.name, MaxTokens))
		}
		for i, s := range list.tokens {
			text := string(s.Bytes())
			switch {
			case !sendable(text):
				fault(list.field, fmt.Errorf("%s token %d: %w", list.name, i+1, errToken))
			case seen[text]:
				fault(list.field,
					fmt.Errorf("%s token %d is also the cluster secret or another token: make a new one with `aiondb-ha token`",
						list.name, i+1))
			}
			seen[text] = true
		}
	}
}

// MaxTokenNameLen bounds the name of a token, in bytes.
const MaxTokenNameLen = 32

// TokenName returns the name of an API token, the part before the first point, "" if it has none.
// The rest is as long as a token, so the name says nothing about the secret.
func TokenName(token []byte) string {
	name, rest, _ := strings.Cut(string(token), ".")
	if len(rest) < MinTokenLen || !ValidTokenName(name) {
		return ""
	}
	return name
}

// ValidTokenName reports whether a token can begin with name.
func ValidTokenName(name string) bool {
	for _, c := range []byte(name) {
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_') {
			return false
		}
	}
	return name != "" && len(name) <= MaxTokenNameLen
}

// sendable reports whether text is long enough for a token and can be sent in an
// Authorization header.
func sendable(text string) bool {
	for i := range len(text) {
		c := text[i]
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("-._~+/=", c) >= 0) {
			return false
		}
	}
	return len(text) >= MinTokenLen && len(text) <= MaxTokenLen
}

// DerivePassword derives the password by which PostgreSQL servers receive WAL from each
// other.
func DerivePassword(secret []byte) protocol.Secret { return derive(secret, labelPostgres) }

// DeriveTokens derives the two API tokens of a cluster secret. The secret cannot
// be computed from them.
func DeriveTokens(secret []byte) (admin, read protocol.Secret) {
	return derive(secret, labelAdminToken), derive(secret, labelReadToken)
}

// derive returns the empty secret for an empty one, because everybody could compute anything else.
func derive(secret []byte, label string) protocol.Secret {
	if len(secret) == 0 {
		return protocol.Secret{}
	}
	raw, err := hkdf.Key(sha256.New, secret, []byte(transport.DerivationSalt), label, derivedTokenSize)
	if err != nil { // impossible: HKDF fails only for keys longer than this constant
		panic(err)
	}
	return protocol.NewSecret(base64.RawURLEncoding.EncodeToString(raw))
}
