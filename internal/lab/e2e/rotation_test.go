package e2e

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// keyring is the directory with a node's secrets and certificates.
type keyring struct{ dir string }

func (k keyring) path(name string) string { return filepath.Join(k.dir, name) }

func (k keyring) put(t *testing.T, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(k.path(name), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// follow executes a step of the table in docs/operate/security.md that replaces the secret.
func (k keyring) follow(t *testing.T, step int) {
	t.Helper()
	raw, err := os.ReadFile("../../../docs/operate/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, row, _ := strings.Cut(string(raw), fmt.Sprintf("\n| %d | ", step))
	row, _, _ = strings.Cut(row, " | ")
	commands := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row, -1)
	if len(commands) == 0 {
		t.Fatalf("docs/operate/security.md has no commands for step %d", step)
	}
	for _, command := range commands {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", strings.ReplaceAll(command[1], "-o aiondb-ha ", ""))
		cmd.Dir = k.dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v %s", command[1], err, out)
		}
	}
}

func (k keyring) putPair(t *testing.T, pair pki.Pair) {
	t.Helper()
	k.put(t, "cert.pem", pair.Cert)
	k.put(t, "key.pem", pair.Key)
}

func readCredentials(t *testing.T, c *localcluster.Cluster, id protocol.NodeID) api.CredentialStatus {
	t.Helper()
	status, err := c.API(id).Status(within(t, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return status.Credentials
}

func newSecret() []byte {
	var raw [32]byte
	_, _ = rand.Read(raw[:])
	return []byte(hex.EncodeToString(raw[:]) + "\n")
}

func newAuthority(t *testing.T, name string) pki.Pair {
	t.Helper()
	ca, err := pki.NewCA(name, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func newPair(t *testing.T, ca pki.Pair, id protocol.NodeID) pki.Pair {
	t.Helper()
	pair, err := pki.NewNode(ca, id, transport.NodeURI(id), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

// Secret, certificates and CA are replaced under write load, by the procedure
// of docs/operate/security.md, without a failed request and without a failover.
func TestRotationUnderLoad(t *testing.T) {
	slow(t)
	const nodes = 3
	root := t.TempDir()
	old, next := newSecret(), newSecret()
	ca, nextCA := newAuthority(t, "one"), newAuthority(t, "two")
	ring := func(id protocol.NodeID) keyring { return keyring{filepath.Join(root, "keys-"+id.String())} }
	for id := protocol.NodeID(1); id <= nodes; id++ {
		if err := os.Mkdir(ring(id).dir, 0o700); err != nil {
			t.Fatal(err)
		}
		ring(id).put(t, "secret", old)
		ring(id).put(t, "ca.pem", ca.Cert)
		ring(id).putPair(t, newPair(t, ca, id))
	}
	c := newClusterWith(t, localcluster.Config{Nodes: nodes, Env: patient, NodeEnv: func(n localcluster.Node) []string {
		k := ring(n.ID)
		return []string{
			"AIONDB_HA_AUTH_TOKEN_FILE=" + k.path("secret"),
			"AIONDB_HA_TLS_CA=" + k.path("ca.pem"), "AIONDB_HA_TLS_CERT=" + k.path("cert.pem"),
			"AIONDB_HA_TLS_KEY=" + k.path("key.pem"),
		}
	}})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	primary := settle(t, c)
	load, err := localcluster.NewLoad(localcluster.LoadConfig{Nodes: c.Nodes(), Timeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = load.Close() })
	ctx := within(t, 3*time.Minute)
	if err := load.WaitAcks(ctx, 200); err != nil { // it knows the primary now
		t.Fatal(err)
	}
	before := load.Failed()

	// each applies a change to one node after the other, under load. Node 1 must notice
	// the change itself, the others get SIGHUP.
	each := func(what string, change func(protocol.NodeID, keyring), taken func(api.CredentialStatus) bool) {
		t.Helper()
		for _, n := range c.Nodes() {
			change(n.ID, ring(n.ID))
			if n.ID != 1 {
				if err := syscall.Kill(c.PID(n.ID), syscall.SIGHUP); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Wait(ctx, fmt.Sprintf("%s at node %d", what, n.ID), func([]localcluster.Status) bool {
				return taken(readCredentials(t, c, n.ID))
			}); err != nil {
				t.Fatalf("%v; its status is %+v", err, readCredentials(t, c, n.ID))
			}
			if err := load.WaitAcks(ctx, 20); err != nil {
				t.Fatalf("after %s at node %d: %v", what, n.ID, err)
			}
		}
	}
	first := readCredentials(t, c, 1).Secrets[0]
	each("the next secret", func(_ protocol.NodeID, k keyring) {
		k.put(t, "new", next)
		k.follow(t, 1)
	}, func(s api.CredentialStatus) bool { return len(s.Secrets) == 2 && s.Secrets[0] == first })
	each("the change of secrets", func(_ protocol.NodeID, k keyring) { k.follow(t, 2) },
		func(s api.CredentialStatus) bool { return len(s.Secrets) == 2 && s.Secrets[1] == first })
	each("the end of the old secret", func(_ protocol.NodeID, k keyring) { k.follow(t, 3) },
		func(s api.CredentialStatus) bool { return len(s.Secrets) == 1 && s.Secrets[0] != first })

	renew := func(what string, authority pki.Pair) {
		t.Helper()
		var serials []string
		each(what, func(id protocol.NodeID, k keyring) {
			serials = append(serials, readCredentials(t, c, id).Certificate.Serial)
			k.putPair(t, newPair(t, authority, id))
		}, func(s api.CredentialStatus) bool {
			return !slices.Contains(serials, s.Certificate.Serial) && s.Fault == ""
		})
	}
	renew("a new certificate", ca)
	// A node does not use broken credentials, and reports them.
	bad := ring(2)
	kept, err := os.ReadFile(bad.path("cert.pem"))
	if err != nil {
		t.Fatal(err)
	}
	for _, wrong := range [][]byte{[]byte("no PEM"), newPair(t, ca, 2).Cert, newPair(t, nextCA, 2).Cert} {
		bad.put(t, "cert.pem", wrong)
		if err := c.Wait(ctx, "a fault at node 2", func([]localcluster.Status) bool {
			return strings.Contains(readCredentials(t, c, 2).Fault, "certificate")
		}); err != nil {
			t.Fatal(err)
		}
	}
	bad.put(t, "cert.pem", kept)
	both := append(append([]byte(nil), ca.Cert...), nextCA.Cert...)
	each("both CAs", func(_ protocol.NodeID, k keyring) { k.put(t, "ca.pem", both) },
		func(s api.CredentialStatus) bool { return len(s.Certificate.CAs) == 2 })
	renew("a certificate of the new CA", nextCA)
	each("the new CA alone", func(_ protocol.NodeID, k keyring) { k.put(t, "ca.pem", nextCA.Cert) },
		func(s api.CredentialStatus) bool { return len(s.Certificate.CAs) == 1 && s.Fault == "" })

	if err := load.WaitAcks(ctx, 200); err != nil {
		t.Fatal(err)
	}
	if err := load.Close(); err != nil {
		t.Fatal(err)
	}
	failed := load.Failed() - before
	acks := load.Acks()
	slowest := time.Duration(0)
	for _, a := range acks {
		slowest = max(slowest, a.End-a.Start)
	}
	t.Logf("%d writes acknowledged, %d failed, the slowest took %v", len(acks), failed, slowest)
	const underWay = 4 // writers, when Close came
	if failed > underWay || load.Unknown() > underWay {
		t.Errorf("%d of %d requests failed, the outcome of %d is unknown", failed, load.Tried(), load.Unknown())
	}
	now := settle(t, c)
	if now.Epoch != primary.Epoch || now.NodeID != primary.NodeID {
		t.Errorf("a failover: primary %d of epoch %d, then %d of epoch %d", primary.NodeID, primary.Epoch, now.NodeID,
			now.Epoch)
	}
	data, err := c.Dump(within(t, time.Minute), now.NodeID)
	if err != nil {
		t.Fatal(err)
	}
	checkRecord(t, acks, data)

	// Nodes refuse the old secret, and certificates of the old CA.
	for _, n := range c.Nodes() {
		for _, stale := range []struct {
			secret []byte
			from   pki.Pair
		}{{old, nextCA}, {next, ca}} {
			if err := knockAt(t, n.Addr, stale.secret, both, newPair(t, stale.from, 9)); err == nil {
				t.Errorf("node %d still accepts the replaced credentials", n.ID)
			}
		}
		if err := knockAt(t, n.Addr, next, both, newPair(t, nextCA, 9)); err != nil {
			t.Errorf("node %d rejects the credentials in use: %v", n.ID, err)
		}
	}
}

// knockAt asks a node for its ID, using a secret and a certificate.
func knockAt(t *testing.T, addr string, secret, ca []byte, pair pki.Pair) error {
	t.Helper()
	id, err := transport.NewIdentity([]byte(strings.TrimSpace(string(secret))))
	if err != nil {
		t.Fatal(err)
	}
	if id, err = id.WithCertificates(ca, pair.Cert, pair.Key); err != nil {
		t.Fatal(err)
	}
	m, err := transport.Listen("127.0.0.1:0", id, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	return transport.CheckPeers(within(t, 10*time.Second), m, []string{addr}).Errors[addr]
}
