package ha

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
)

// CertificateStatus describes the certificate of a node.
//
// Deprecated: Use [api.CertificateStatus].
type CertificateStatus = api.CertificateStatus

// APICertificateStatus describes the certificate of the HTTP API.
//
// Deprecated: Use [api.APICertificateStatus].
type APICertificateStatus = api.APICertificateStatus

// Quorum counts the voters in a Status.
//
// Deprecated: Use [api.Quorum].
type Quorum = api.Quorum

// Durations that the node applies by itself.
//
// Deprecated: A program does not need them.
const (
	CredentialInterval = credentials.Interval
	CertificateWarning = credentials.ExpiryWarning
	MaxRequestTimeout  = core.MaxRequestTimeout
)

// Quorum returns how many of c.Nodes are a majority.
//
// Deprecated: Use Status.Quorum, which follows changes of the voters.
func (c Config) Quorum() int { return len(c.Nodes)/2 + 1 }

// Secrets returns the secret in use, and then those that are only accepted.
//
// Deprecated: Use the fields of c.Credentials.
func (c Config) Secrets() [][]byte { return credentials.Set(c.folded().Credentials).Secrets() }

// folded returns c with the deprecated fields moved into c.Credentials. A value replaces the one there,
// and a list extends it.
func (c Config) folded() Config {
	to := &c.Credentials
	if c.Secret.Len() > 0 {
		to.Secret = c.Secret
	}
	if len(c.CA) > 0 {
		to.CA = c.CA
	}
	if len(c.Certificate) > 0 {
		to.Certificate = c.Certificate
	}
	if c.Key.Len() > 0 {
		to.Key = c.Key
	}
	if c.API.Unusable != nil {
		to.API.Unusable = c.API.Unusable
	}
	to.OtherSecrets = slices.Concat(to.OtherSecrets, c.OtherSecrets)
	to.API.Admin, to.API.Read = slices.Concat(to.API.Admin, c.API.Admin), slices.Concat(to.API.Read, c.API.Read)
	to.API.Required = to.API.Required || c.API.Required
	if c.Reload != nil && hasTokens(c.API) {
		c.Reload = keepingTokens(c.Reload, to.API)
	}
	c.Secret, c.OtherSecrets, c.CA, c.Certificate, c.Key, c.API = Secret{}, nil, nil, nil, Secret{}, APITokens{}
	return c
}

func hasTokens(t APITokens) bool {
	return len(t.Admin)+len(t.Read) > 0 || t.Required || t.Unusable != nil
}

// keepingTokens adds tokens to what reload returns, until it has returned some itself. A Reload written
// for the release 3d6cfda never does, and must not open the API by that.
func keepingTokens(reload func() (Credentials, error), tokens APITokens) func() (Credentials, error) {
	var managed atomic.Bool
	return func() (Credentials, error) {
		c, err := reload()
		if hasTokens(c.API) {
			managed.Store(true)
		} else if !managed.Load() {
			c.API = tokens
		}
		return c, err
	}
}

// withAPICertificate adds what c.APICertificate reports to s.
func (c Config) withAPICertificate(s CredentialStatus) CredentialStatus {
	if c.APICertificate != nil && s.APICertificate == nil {
		end, fault := c.APICertificate()
		s.APICertificate = credentials.DescribeAPICertificate(end, fault, time.Now())
	}
	return s
}
