package credentials

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// warningInterval is how often the log repeats that a certificate expires.
const warningInterval = 24 * time.Hour

// errModeChange is returned for a Set that adds or removes the certificates.
var errModeChange = errors.New("a running node cannot start or stop using certificates, " +
	"because the other nodes would reject it: restart all nodes with the new settings")

// Config defines where a Keeper gets credentials and who uses them.
type Config struct {
	Node protocol.NodeID
	// Reload returns the credentials as they are now; nil if they never change.
	Reload func() (Set, error)

	Port   *transport.Mux
	Access interface { // of the API
		SetSecrets(secrets [][]byte)
		SetTokens(Tokens)
	}

	Logger hclog.Logger
}

// Gossip encrypts with the first of its keys and decrypts with all of them.
type Gossip interface{ SetKeys(keys [][]byte) error }

// Keeper replaces the credentials of a running node. Its methods may be called
// from any goroutine.
type Keeper struct {
	cfg       Config
	gossip    Gossip
	authority *Authority      // of the secret in use
	api       *APICertificate // nil: the API is served without TLS
	database  *APICertificate // nil: the database has asked for none

	pass      sync.Mutex // held while looking
	used      digest     // of the Set in use
	lastFound digest     // of the Set that was read last
	lastFault string     // of the last look

	passwords atomic.Pointer[[]protocol.Secret]

	mu     sync.Mutex
	fault  string               // for Status
	logged string               // the last fault in the log
	warned map[string]time.Time // when each expiry warning was last logged
}

// NewKeeper returns a Keeper for a node that uses the credentials in current. It
// keeps none of the secrets.
func NewKeeper(cfg Config, current Set) (*Keeper, error) {
	authority, err := NewAuthority(current.Secret.Bytes())
	if err != nil {
		return nil, err
	}
	used := current.digest()
	k := &Keeper{cfg: cfg, authority: authority, used: used, lastFound: used, warned: make(map[string]time.Time)}
	k.derivePasswords(current)
	return k, nil
}

// Passwords returns the database password of each accepted secret, the one in use first.
func (k *Keeper) Passwords() []protocol.Secret { return slices.Clone(*k.passwords.Load()) }

func (k *Keeper) derivePasswords(set Set) {
	var all []protocol.Secret
	for _, secret := range set.Secrets() {
		all = append(all, DerivePassword(secret))
	}
	k.passwords.Store(&all)
}

// ServeAPI returns the TLS configuration of the HTTP API. The certificate comes
// from two PEM files or, if their names are empty, is issued for hosts. Call it at
// most once, before Run.
func (k *Keeper) ServeAPI(certFile, keyFile string, hosts []string) (_ *tls.Config, err error) {
	log := k.cfg.Logger.Named("api")
	if certFile != "" {
		k.api, err = LoadAPICertificate(certFile, keyFile, time.Now(), log)
	} else {
		k.api, err = IssueAPICertificate(k.authority, hosts, time.Now(), log)
	}
	if err != nil {
		return nil, err
	}
	return k.api.TLS(), nil
}

// ServeDatabase issues a certificate for the database at hosts, and renews it like that of the API. It returns a
// function that returns the current one. Call it at most once, before Run.
func (k *Keeper) ServeDatabase(hosts []string) (func() *tls.Certificate, error) {
	c := &APICertificate{log: hclog.NewNullLogger(), subject: databaseSubject, hosts: hosts}
	if err := c.issue(k.authority, time.Now()); err != nil {
		return nil, err
	}
	k.database = c
	return func() *tls.Certificate { return c.current.Load().cert }, nil
}

// certificates returns those of the API and of the database, if they exist.
func (k *Keeper) certificates() []*APICertificate {
	return slices.DeleteFunc([]*APICertificate{k.api, k.database}, func(c *APICertificate) bool { return c == nil })
}

// UseGossip makes the Keeper replace the keys of g too. Call it before Run.
func (k *Keeper) UseGossip(g Gossip) { k.gossip = g }

// Run looks for new credentials every pace.PollSlow until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for {
		k.logWarnings(time.Now())
		select {
		case <-time.After(pace.Next(k.cfg.Node, pace.PollSlow)):
			_ = k.look(false)
		case <-ctx.Done():
			return
		}
	}
}

// Reload takes new credentials at once. If they are unusable it returns the
// reason, and the old ones stay in use.
func (k *Keeper) Reload() error { return k.look(true) }

// look takes new credentials: at once, or when it has found them twice, because
// their files may be half written.
func (k *Keeper) look(atOnce bool) error {
	k.pass.Lock()
	defer k.pass.Unlock()
	for _, c := range k.certificates() {
		c.Refresh(time.Now())
	}
	if k.cfg.Reload == nil {
		return nil
	}
	fault := ""
	err := k.take(atOnce)
	if err != nil {
		fault = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	stable := atOnce || fault == k.lastFault
	k.lastFault = fault
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fault = fault
	if stable && fault != k.logged {
		k.logged = fault
		if fault != "" {
			k.cfg.Logger.Error("the new credentials are unusable, the old ones stay in use", "reason", fault)
		}
	}
	return err
}

// take reads the credentials, and uses them if they are new and stable. If only the API tokens
// are unusable, it uses the others: a node that misses a new secret loses the cluster.
func (k *Keeper) take(atOnce bool) error {
	set, err := k.cfg.Reload()
	if err != nil {
		return err
	}
	set.API.Unusable = set.API.Validate(set.Secrets()...)
	found := set.digest()
	if set.API.Unusable != nil {
		found.tokens = k.used.tokens // they stay in use
	}
	stable := atOnce || found == k.lastFound
	k.lastFound = found
	if found == k.used || !stable {
		return set.API.Unusable
	}
	if err := k.use(set); err != nil {
		return err
	}
	k.used = found
	return set.API.Unusable
}

// use passes the credentials to the HA port, gossip, the API and the database.
func (k *Keeper) use(set Set) error {
	id, err := set.Identity(k.cfg.Node)
	if err != nil {
		return err
	}
	if (k.cfg.Port.Identity().Certificate() == nil) != (id.Certificate() == nil) {
		return errModeChange
	}
	authority, err := NewAuthority(set.Secret.Bytes())
	if err != nil {
		return err
	}
	for _, c := range k.certificates() {
		if err := c.SetAuthority(authority, time.Now()); err != nil {
			return err
		}
	}
	// Update the port first, so that the node accepts the new credentials before it sends
	// them.
	k.cfg.Port.Renew(id)
	if err := k.gossip.SetKeys(id.GossipKeys()); err != nil {
		return err
	}
	k.cfg.Access.SetSecrets(set.Secrets())
	k.derivePasswords(set)
	args := []any{"secrets", strings.Join(id.KeyIDs(), " ")}
	// Unchanged tokens are not set again: the embedder may have replaced them meanwhile.
	if set.API.Unusable == nil && set.digest().tokens != k.used.tokens {
		k.cfg.Access.SetTokens(set.API)
		args = append(args, "admin_tokens", len(set.API.Admin), "read_tokens", len(set.API.Read))
	}
	if cert := id.Certificate(); cert != nil {
		args = append(args, "certificate", cert.Serial, "expires", cert.NotAfter)
	}
	k.cfg.Logger.Info("new credentials are in use", args...)
	return nil
}

// Status describes the credentials in use.
func (k *Keeper) Status() api.CredentialStatus { return k.status(time.Now()) }

func (k *Keeper) status(now time.Time) api.CredentialStatus {
	s := api.CredentialStatus{Secrets: k.cfg.Port.Identity().KeyIDs(), Certificate: k.certificateStatus(now)}
	if k.api != nil {
		s.APICertificate = k.api.Status(now)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	s.Fault = k.fault
	return s
}

// logWarnings logs each expiry warning once a day.
func (k *Keeper) logWarnings(now time.Time) {
	s := k.status(now)
	var warnings []string
	if c := s.Certificate; c != nil && c.Warning != "" {
		warnings = append(warnings, c.Warning)
	}
	if c := s.APICertificate; c != nil && c.Warning != "" {
		warnings = append(warnings, c.Warning)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for text, at := range k.warned {
		if now.Sub(at) >= warningInterval {
			delete(k.warned, text)
		}
	}
	for _, text := range warnings {
		if _, recently := k.warned[text]; !recently {
			k.warned[text] = now
			k.cfg.Logger.Warn(text)
		}
	}
}
