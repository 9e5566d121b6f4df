package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A node gets the database of another cluster. It keeps it, and all nodes say so, until an operator discards it.
func TestAnotherDatabaseIsKeptUntilItIsDiscarded(t *testing.T) {
	other, n := startNodes(t, 1), startNodes(t, 3)
	n.must(other.Kill(1))
	if r := cli(t, n.Node(1), "node", "discard", "3"); r.code != 1 || !strings.Contains(r.stderr, "nothing is") {
		t.Errorf("the cluster's own data was to be discarded: %+v", r)
	}
	await(t, "the database has an identity", func() bool {
		s, err := n.API(1).Status(within(t, patience))
		return err == nil && s.DatabaseID != ""
	})
	n.must(n.Kill(3))
	data := filepath.Join(n.Node(3).DataDir, "wal")
	n.must(os.RemoveAll(data))
	n.must(os.CopyFS(data, os.DirFS(filepath.Join(other.Node(1).DataDir, "wal"))))
	n.must(n.Start(3))
	warns := func() bool { return strings.Contains(cli(t, n.Node(1), "status", "--json").stdout, "node discard 3") }
	await(t, "node 1 names the cause", warns)
	await(t, "the order is stored", func() bool { return cli(t, n.Node(2), "node", "discard", "3").code == 0 })
	await(t, "the warning ends", func() bool { return !warns() })
	settle(t, n.Cluster)
}

// After the recovery of one node, that of another is refused, with or without the secret.
func TestSecondRecoveryIsRefused(t *testing.T) {
	n := startNodes(t, 3)
	for _, node := range n.Nodes() {
		n.must(n.Kill(node.ID))
	}
	if r := run(t, nil, "recover", filepath.Join(n.Node(1).DataDir, "ha", "node-1"), "--yes"); r.code != 0 {
		t.Fatalf("%+v", r)
	}
	n.must(n.Start(1))
	await(t, "node 1 is primary", func() bool {
		s, err := n.API(1).Status(within(t, patience))
		return err == nil && s.Primary == 1
	})
	for want, env := range map[string][]string{"--config": nil,
		"node 1 was recovered already": {"AIONDB_HA_AUTH_TOKEN_FILE=" + n.SecretPath()}} {
		r := run(t, env, "recover", filepath.Join(n.Node(2).DataDir, "ha", "node-2"), "--yes")
		if r.code != 1 || !strings.Contains(r.stderr, want) {
			t.Errorf("%+v, want %q", r, want)
		}
	}
}
