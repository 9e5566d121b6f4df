package httpapi

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/protocol"
)

// SessionLifetime is how long a browser stays logged in.
const SessionLifetime = 12 * time.Hour

// labelSession is the label for deriving the keys of sessions.
const labelSession = "api session"

// half is one of the two parts of a session. Both are needed. A browser sends the cookie to
// every port of the host, so other web servers there can read it. The page keeps the other half
// in its sessionStorage, which belongs to one port, and sends it in a header.
type half string

const (
	cookieHalf half = "cookie"
	pageHalf   half = "page"
)

// The names of the session cookie. Browsers accept the first one only over TLS and
// only from this host.
const (
	secureCookie = "__Host-aiondb-ha"
	plainCookie  = "aiondb-ha"
)

// Access knows which tokens and sessions grant which scope. It keeps only hashes of
// the tokens. It is safe for concurrent use.
type Access struct {
	now func() time.Time

	mu       sync.Mutex
	explicit []credential
	derived  []credential
	required bool // see Required
}

// credential recognises a token and its sessions.
type credential struct {
	name    string // of the token, for the journal
	scope   Scope
	digest  [sha256.Size]byte
	session []byte // HMAC key

	valid  context.Context // ends when the token is no longer accepted
	revoke context.CancelFunc
}

// succeed returns next in place of old, and revokes the credentials that only old has.
func succeed(old, next []credential) []credential {
	for i := range next {
		if at := slices.IndexFunc(old, next[i].equal); at >= 0 {
			next[i] = old[at]
		} else {
			next[i].valid, next[i].revoke = context.WithCancel(context.Background())
		}
	}
	for _, c := range old {
		if !slices.ContainsFunc(next, c.equal) {
			c.revoke()
		}
	}
	return next
}

func (c *credential) equal(other credential) bool {
	return c.digest == other.digest && c.scope == other.scope
}

func newCredential(name string, scope Scope, token []byte) credential {
	mac := hmac.New(sha256.New, token)
	mac.Write([]byte(labelSession))
	return credential{name: name, scope: scope, digest: sha256.Sum256(token), session: mac.Sum(nil)}
}

// Who has made a request whose token has no name.
const (
	unnamed     = "a token without a name"
	derivedName = "the token of the cluster secret"
	localUser   = "a user of this machine" // without a token
)

func nameOf(token protocol.Secret) string {
	return cmp.Or(credentials.TokenName(token.Bytes()), unnamed)
}

// NewAccess returns an Access that accepts the tokens, and those derived from the
// secrets. The tokens must be valid.
func NewAccess(secrets [][]byte, tokens credentials.Tokens) *Access {
	a := &Access{now: time.Now}
	a.SetSecrets(secrets)
	a.SetTokens(tokens)
	return a
}

// SetTokens replaces the tokens. When it returns, the old ones and their sessions
// are rejected, and their streams end.
func (a *Access) SetTokens(tokens credentials.Tokens) {
	var list []credential
	for _, t := range tokens.Admin {
		list = append(list, newCredential(nameOf(t), ScopeAdmin, t.Bytes()))
	}
	for _, t := range tokens.Read {
		list = append(list, newCredential(nameOf(t), ScopeRead, t.Bytes()))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.explicit = succeed(a.explicit, list)
	a.required = tokens.Required || len(list) > 0
}

// SetSecrets replaces the secrets, and with them the derived tokens.
func (a *Access) SetSecrets(secrets [][]byte) {
	var list []credential
	for _, secret := range secrets {
		admin, read := credentials.DeriveTokens(secret)
		if admin.Len() == 0 { // an empty secret derives no token
			continue
		}
		list = append(list, newCredential(derivedName, ScopeAdmin, admin.Bytes()),
			newCredential(derivedName, ScopeRead, read.Bytes()))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.derived = succeed(a.derived, list)
}

// Required reports whether requests need a token on loopback too. If not, requests
// from elsewhere are rejected.
func (a *Access) Required() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.required
}

// credentials returns the accepted credentials. The slices must not be changed.
func (a *Access) credentials() (explicit, derived []credential) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.explicit, a.derived
}

// find returns a credential that matches, or nil. It always tries all of them, so
// that the time it takes reveals nothing.
func (a *Access) find(match func(*credential) bool) *credential {
	var found *credential
	explicit, derived := a.credentials()
	for _, list := range [][]credential{explicit, derived} {
		for i := range list {
			if match(&list[i]) {
				found = &list[i]
			}
		}
	}
	return found
}

// token returns the credential of a token, or nil if the token is invalid. The time
// it takes does not depend on the token.
func (a *Access) token(text string) *credential {
	digest := sha256.Sum256([]byte(text))
	return a.find(func(c *credential) bool { return subtle.ConstantTimeCompare(c.digest[:], digest[:]) == 1 })
}

// proof is the result of authenticating a request.
type proof struct {
	name   string // of the token
	scope  Scope  // unscoped if there is no valid credential
	cookie bool   // a cookie, not a bearer token
	given  bool   // the request has a credential, valid or not

	valid context.Context // see credential; nil without a valid one
}

// identify checks the bearer token of r, or else its session.
func (a *Access) identify(r *http.Request) proof {
	if header := r.Header.Get("Authorization"); header != "" {
		scheme, text, _ := strings.Cut(header, " ")
		p := proof{given: true}
		if strings.EqualFold(scheme, "Bearer") {
			if c := a.token(strings.TrimSpace(text)); c != nil {
				p.name, p.scope, p.valid = c.name, c.scope, c.valid
			}
		}
		return p
	}
	cookie, err := r.Cookie(cookieName(r))
	if err != nil || cookie.Value == "" {
		return proof{}
	}
	p := proof{cookie: true, given: true}
	c, other := a.session(cookieHalf, cookie.Value), a.session(pageHalf, r.Header.Get(api.SessionHeader))
	if c != nil && other != nil && c.digest == other.digest {
		p.name, p.scope, p.valid = c.name, c.scope, c.valid
	}
	return p
}

func cookieName(r *http.Request) string {
	if r.TLS != nil {
		return secureCookie
	}
	return plainCookie
}

// newSession returns both halves of a session for c. All nodes that accept the token of c
// accept the session.
func (a *Access) newSession(c *credential) (cookie, page string, expires time.Time) {
	expires = a.now().Add(SessionLifetime).Truncate(time.Second)
	text := strconv.FormatInt(expires.Unix(), 10)
	value := func(h half) string { return text + "." + base64.RawURLEncoding.EncodeToString(c.sign(h, text)) }
	return value(cookieHalf), value(pageHalf), expires
}

func (c *credential) sign(h half, text string) []byte {
	mac := hmac.New(sha256.New, c.session)
	mac.Write([]byte(string(h) + " " + text))
	return mac.Sum(nil)
}

// session returns the credential of one half of a session, nil if that is invalid.
func (a *Access) session(h half, value string) *credential {
	text, encoded, ok := strings.Cut(value, ".")
	if !ok {
		return nil
	}
	given, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	if err != nil {
		return nil
	}
	until, err := strconv.ParseInt(text, 10, 64)
	if err != nil || !a.now().Before(time.Unix(until, 0)) {
		return nil
	}
	return a.find(func(c *credential) bool { return hmac.Equal(c.sign(h, text), given) })
}
