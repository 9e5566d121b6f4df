package ha

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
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
	CredentialInterval = pace.PollSlow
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
	if c.Reload != nil && (c.Secret.Len() > 0 || c.Key.Len() > 0) {
		c.Reload = c.keepingShortForms(c.Reload)
	}
	c.Secret, c.OtherSecrets, c.CA, c.Certificate, c.Key, c.API = Secret{}, nil, nil, nil, Secret{}, APITokens{}
	return c
}

// warnOfDifferences warns of what differs between a deprecated field and c.Credentials. In the release 10eab9f both
// were one variable, and nothing shows which of the two the program has set last.
func (c Config) warnOfDifferences() {
	long := c.Credentials
	for _, f := range []struct {
		name        string
		short, long Secret
	}{
		{"Secret", c.Secret, long.Secret}, {"CA", NewSecret(c.CA), NewSecret(long.CA)},
		{"Certificate", NewSecret(c.Certificate), NewSecret(long.Certificate)}, {"Key", c.Key, long.Key},
	} {
		if f.short.Len() > 0 && f.long.Len() > 0 && !f.short.Equal(f.long) {
			c.warnOfShortForm(f.name, "the node ignores the value of the second")
		}
	}
	for _, f := range []struct {
		name        string
		short, long []Secret
	}{
		{"OtherSecrets", c.OtherSecrets, long.OtherSecrets}, {"API.Admin", c.API.Admin, long.API.Admin},
		{"API.Read", c.API.Read, long.API.Read},
	} {
		if len(f.short) > 0 && len(f.long) > 0 && !slices.EqualFunc(f.short, f.long, Secret.Equal) {
			c.warnOfShortForm(f.name, "the node accepts the secrets of both lists")
		}
	}
}

// guardShortForms keeps the program from using an empty deprecated field for a secret that is in c.Credentials alone.
func (c Config) guardShortForms() error {
	long := c.Credentials
	if long.Secret.Len() > 0 && c.Secret.Len() == 0 || long.Key.Len() > 0 && c.Key.Len() == 0 {
		return protocol.RejectEmptySecrets("if it reads cfg.Secret or cfg.Key, write cfg.Credentials.Secret or " +
			"cfg.Credentials.Key, also in calls of Len, because they are separate variables; " +
			"if it reads another secret, set that one, or call Bytes only if its Len is above 0")
	}
	return nil
}

// warnOfShortForm logs what follows from a deprecated field. A program without a logger must see that too.
func (c Config) warnOfShortForm(field, effect string) {
	logger := c.Logger
	if logger == nil {
		logger = hclog.Default()
	}
	logger.Warn(fmt.Sprintf("cfg.%[1]s and cfg.Credentials.%[1]s are separate variables, and %s: "+
		"write cfg.Credentials.%[1]s wherever the program has cfg.%[1]s", field, effect))
}

// keepingShortForms adds the secrets and certificates in the deprecated fields of c to what reload returns, until it
// has returned some itself. A Reload written for the release 10eab9f may return a copy of cfg.Credentials.
func (c Config) keepingShortForms(reload func() (Credentials, error)) func() (Credentials, error) {
	var ownSecret, ownKey atomic.Bool
	var warning sync.Once
	lacks := func(field string, short, returned Secret, own *atomic.Bool) bool {
		if returned.Len() > 0 {
			own.Store(true)
		}
		if short.Len() == 0 || own.Load() {
			return false
		}
		warning.Do(func() { c.warnOfShortForm(field, "Reload returns none, so the node keeps the first") })
		return true
	}
	return func() (Credentials, error) {
		got, err := reload()
		if err != nil {
			return got, err
		}
		if lacks("Secret", c.Secret, got.Secret, &ownSecret) {
			got.Secret, got.API.Required = c.Secret, got.API.Required || c.API.Required
			if len(got.OtherSecrets) == 0 {
				got.OtherSecrets = c.OtherSecrets
			}
		}
		if lacks("Key", c.Key, got.Key, &ownKey) && len(got.CA)+len(got.Certificate) == 0 {
			got.CA, got.Certificate, got.Key = c.Credentials.CA, c.Credentials.Certificate, c.Key
		}
		return got, nil
	}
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
