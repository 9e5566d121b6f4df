package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/internal/lab/leak"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// user records what a Keeper hands to gossip and to the API.
type user struct {
	keys, secrets [][]byte
	tokens        Tokens
}

func (u *user) SetKeys(keys [][]byte) error { u.keys = keys; return nil }
func (u *user) SetSecrets(secrets [][]byte) { u.secrets = secrets }
func (u *user) SetTokens(tokens Tokens)     { u.tokens = tokens }
func secrets(texts ...string) (s []protocol.Secret) {
	for _, text := range texts {
		s = append(s, protocol.NewSecret(text))
	}
	return s
}

// files are the credentials that a Keeper under test finds.
type files struct {
	set Set
	err error
}

func newTestKeeper(t *testing.T, found *files) (*Keeper, *user, *strings.Builder) {
	t.Helper()
	id, err := found.set.Identity(1)
	if err != nil {
		t.Fatal(err)
	}
	port, err := transport.Listen("127.0.0.1:0", id, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = port.Close() })
	var log strings.Builder
	u := &user{}
	k, err := NewKeeper(Config{
		Node: 1, Port: port, Access: u, Logger: hclog.New(&hclog.LoggerOptions{Output: &log}),
		Reload: func() (Set, error) { return found.set, found.err },
	}, found.set)
	if err != nil {
		t.Fatal(err)
	}
	k.UseGossip(u)
	return k, u, &log
}

func TestKeeperReplacesCredentials(t *testing.T) {
	const next = testSecret + "-next"
	found := &files{set: Set{Secret: protocol.NewSecret(testSecret)}}
	k, u, log := newTestKeeper(t, found)
	if _, err := k.ServeAPI("", "", []string{"localhost"}); err != nil {
		t.Fatal(err)
	}
	first, cert := k.Status(), served(t, k.api)
	_ = k.look(false)
	if u.secrets != nil {
		t.Error("credentials that have not changed were handed over")
	}
	found.set = Set{
		Secret: protocol.NewSecret(next), OtherSecrets: secrets(testSecret),
		API: Tokens{Read: secrets("read-token-0123456789-0123456789-01")},
	}
	if err := k.look(false); err != nil || u.secrets != nil {
		t.Errorf("credentials were taken that were found only once: %v", err)
	}
	if err := k.look(false); err != nil {
		t.Fatal(err)
	}
	s := k.Status()
	if len(s.Secrets) != 2 || s.Secrets[1] != first.Secrets[0] || s.Fault != "" {
		t.Errorf("status %+v, before %+v", s, first)
	}
	if len(u.keys) != 2 || string(u.secrets[0]) != next || len(u.tokens.Read) != 1 {
		t.Errorf("handed over: %d keys, %d secrets, %+v", len(u.keys), len(u.secrets), u.tokens)
	}
	if served(t, k.api).CheckSignatureFrom(newTestAuthority(t, next).Certificate()) != nil || served(t, k.api) == cert {
		t.Error("the API's certificate is not signed by the authority of the new secret")
	}
	found.set.OtherSecrets = nil
	if err := k.Reload(); err != nil || len(k.Status().Secrets) != 1 {
		t.Errorf("Reload did not take the credentials at once: %v", err)
	}
	for _, secret := range []string{testSecret, next} {
		if where := leak.Find(fmt.Appendf(nil, "%s %+v", log, k), []byte(secret)); where != "" {
			t.Error(where)
		}
	}
}

func TestKeeperRejectsUnusableCredentials(t *testing.T) {
	found := &files{set: Set{Secret: protocol.NewSecret(testSecret)}}
	k, u, log := newTestKeeper(t, found)
	good := found.set
	ca, err := pki.NewCA("test", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pair := func(node protocol.NodeID) Set {
		p, err := pki.NewNode(ca, node, transport.NodeURI(node), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return Set{Secret: good.Secret, CA: ca.Cert, Certificate: p.Cert, Key: protocol.NewSecret(p.Key)}
	}
	for _, bad := range []struct {
		files
		reason string
	}{
		{files{err: errors.New("no such file")}, "no such file"},
		{files{set: Set{Secret: protocol.NewSecret("short")}}, "needs at least 32"},
		{files{set: Set{}}, "cluster secret is missing"},
		{files{set: Set{Secret: good.Secret, CA: ca.Cert}}, "Certificate: missing"},
		{files{set: pair(2)}, "the certificate is for node 2, and this is node 1"},
		{files{set: pair(1)}, "restart all nodes"},
	} {
		*found = bad.files
		lines := strings.Count(log.String(), "[ERROR]")
		_ = k.look(false)
		if strings.Count(log.String(), "[ERROR]") != lines {
			t.Errorf("%s: logged when it was found only once", bad.reason)
		}
		for range 3 {
			_ = k.look(false)
		}
		if n := strings.Count(log.String(), "[ERROR]") - lines; n != 1 {
			t.Errorf("%s: logged %d times", bad.reason, n)
		}
		if s := k.Status(); !strings.Contains(s.Fault, bad.reason) || u.secrets != nil {
			t.Errorf("want the fault %q: %+v", bad.reason, s)
		}
		if err := k.Reload(); err == nil || !strings.Contains(err.Error(), bad.reason) {
			t.Errorf("want the error %q: %v", bad.reason, err)
		}
	}
	*found = files{set: good}
	if err := k.Reload(); err != nil || k.Status().Fault != "" {
		t.Errorf("the fault stays: %v, %+v", err, k.Status())
	}
}

// Unusable API tokens do not keep a node from taking a new secret, without which it would lose
// the cluster. The old tokens stay in use, and the fault stays visible.
func TestKeeperTakesSecretDespiteBadTokens(t *testing.T) {
	const next = testSecret + "-next"
	token := secrets("read-token-0123456789-0123456789-01")
	for _, bad := range []struct {
		tokens Tokens
		reason string
	}{
		{Tokens{Admin: secrets(next)}, "also the cluster secret"},
		{Tokens{Unusable: errors.New("no such file")}, "no such file"},
	} {
		found := &files{set: Set{Secret: protocol.NewSecret(testSecret)}}
		k, u, log := newTestKeeper(t, found)
		found.set.API = Tokens{Read: token}
		if err := k.Reload(); err != nil || len(u.tokens.Read) != 1 {
			t.Fatalf("%+v, %v", u.tokens, err)
		}
		found.set = Set{Secret: protocol.NewSecret(next), OtherSecrets: secrets(testSecret), API: bad.tokens}
		for range 5 {
			_ = k.look(false)
		}
		if len(u.secrets) != 2 || string(u.secrets[0]) != next || len(k.Status().Secrets) != 2 {
			t.Errorf("%s: the new secret is not in use", bad.reason)
		}
		if len(u.tokens.Read) != 1 || len(u.tokens.Admin) != 0 {
			t.Errorf("%s: the old tokens were replaced: %+v", bad.reason, u.tokens)
		}
		if s := k.Status(); !strings.Contains(s.Fault, bad.reason) || strings.Count(log.String(), "[ERROR]") != 1 ||
			strings.Count(log.String(), "are in use:") != 2 {
			t.Errorf("want the fault %q: %+v\n%s", bad.reason, s, log)
		}
		if err := k.Reload(); err == nil {
			t.Errorf("%s: Reload returns no error", bad.reason)
		}
		found.set.API = Tokens{}
		if err := k.Reload(); err != nil || len(u.tokens.Read) != 0 || k.Status().Fault != "" {
			t.Errorf("%s: the fault stays: %v, %+v", bad.reason, err, k.Status())
		}
	}
}

func TestExpiryWarnings(t *testing.T) {
	found := &files{set: Set{Secret: protocol.NewSecret(testSecret)}}
	ca, err := pki.NewCA("test", 60*day)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := pki.NewNode(ca, 1, transport.NodeURI(1), 40*day)
	if err != nil {
		t.Fatal(err)
	}
	found.set.CA, found.set.Certificate, found.set.Key = ca.Cert, pair.Cert, protocol.NewSecret(pair.Key)
	k, _, log := newTestKeeper(t, found)
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		want  []string // all warnings logged so far
	}{
		{9 * day, nil},
		{11 * day, []string{"this node's certificate expires on"}},
		{11*day + 23*time.Hour, []string{"this node's certificate expires on"}},
		{12 * day, []string{"this node's certificate expires on", "this node's certificate expires on"}},
		{41 * day, []string{"this node's certificate expires on", "this node's certificate expires on",
			"this node's certificate expired on"}},
	} {
		for range 3 {
			k.logWarnings(now.Add(step.after))
		}
		lines := slices.DeleteFunc(strings.Split(log.String(), "\n"),
			func(l string) bool { return !strings.Contains(l, "[WARN]") })
		if !slices.EqualFunc(lines, step.want, strings.Contains) {
			t.Errorf("after %s: got %q, want %q", step.after, lines, step.want)
		}
	}
}

func TestDatabaseCertificateFollowsTheSecret(t *testing.T) {
	found := &files{set: Set{Secret: protocol.NewSecret(testSecret)}}
	k, _, _ := newTestKeeper(t, found)
	current, err := k.ServeDatabase([]string{"db1", "10.0.0.1", "büro", "fe80::1%eth0"})
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range []string{testSecret, testSecret + "-next"} {
		found.set.Secret = protocol.NewSecret(secret)
		roots := x509.NewCertPool()
		roots.AddCert(newTestAuthority(t, secret).Certificate())
		err := k.Reload()
		for _, name := range []string{"db1", "10.0.0.1"} {
			_, invalid := current().Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
			err = errors.Join(err, invalid)
		}
		if err != nil {
			t.Error(err)
		}
	}
	if RejectDatabase(tls.ConnectionState{PeerCertificates: []*x509.Certificate{current().Leaf}}) == nil {
		t.Error("a client of the API accepts the certificate of a database")
	}
}
