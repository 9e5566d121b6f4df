package ha

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node with an empty directory and a list of only itself begins no second cluster, and can be replaced.
func TestLoneNodeListensBeforeItFounds(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	c.stop(1)
	c.primary(1)
	cfg := c.config(1)
	cfg.Nodes, cfg.DataDir = cfg.Nodes[:1], t.TempDir()
	lone, err := Open(c.context(), cfg, &modelDatabase{})
	if err != nil {
		t.Fatal(err)
	}
	defer lone.Close()
	await(t, "the node says what to do", func() bool { return strings.Contains(lone.Status().Blocked, "node replace 1") })
	await(t, "it finds the others", func() bool { return len(lone.others()) == 2 })
	if err := c.nodes[2].ReplaceNode(c.context(), 1, ""); err != nil {
		t.Error(err)
	}
}

// A copy of a directory that starts beside its original is refused, also later while the original is down.
func TestCloneIsRefused(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	c.stop(3)
	cfg, dir := c.config(3), t.TempDir()
	from := cfg.StateDir()
	cfg.DataDir, cfg.Join, cfg.Nodes, cfg.AdvertiseAddr = dir, c.addrs[:2], nil, freeAddr(t)
	if err := os.CopyFS(cfg.StateDir(), os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	c.start(3)
	refused := func() {
		t.Helper()
		clone, err := Open(c.context(), cfg, &modelDatabase{})
		if err == nil { // no node has answered in time
			defer clone.Close()
			await(t, "the clone leaves", func() bool { return strings.Contains(clone.Status().Blocked, "is a clone") })
		} else if !errors.Is(err, core.ErrClone) {
			t.Fatal(err)
		}
	}
	refused()
	c.stop(3)
	refused()
}

// A clone whose list has only the addresses of clones does not look for the nodes of the original cluster.
func TestClonedClusterStaysApart(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	c.stop(3)
	cfg := c.config(3)
	cfg.Nodes = []string{freeAddr(t), freeAddr(t), freeAddr(t)}
	clone, err := Open(c.context(), cfg, &modelDatabase{})
	if err != nil {
		t.Fatal(err)
	}
	defer clone.Close()
	if found := clone.addresses.lookup(1); len(found) != 1 || found[0] != cfg.Nodes[0] {
		t.Errorf("the clone looks for node 1 at %v, and the original is at %s", found, c.addrs[0])
	}
}
