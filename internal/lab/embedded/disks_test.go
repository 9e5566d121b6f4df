package embedded

import (
	"errors"
	"os"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node with an empty directory and a list of only itself begins no second cluster, and can be replaced.
//
//test:long
func TestLoneNodeListensBeforeItFounds(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	c.Stop(1)
	c.Primary(1)
	cfg := c.Config(1)
	cfg.Nodes, cfg.DataDir = cfg.Nodes[:1], t.TempDir()
	lone, err := ha.Open(c.Context(), cfg, &Database{})
	if err != nil {
		t.Fatal(err)
	}
	defer lone.Close()
	Await(t, "the node says what to do", func() bool { return strings.Contains(lone.Status().Blocked, "node replace 1") })
	Await(t, "it finds the others", func() bool { return len(lone.Nodes()) == 3 })
	if err := c.Nodes[2].ReplaceNode(c.Context(), 1, ""); err != nil {
		t.Error(err)
	}
}

// A copy of a directory that starts beside its original is refused, also later while the original is down.
//
//test:long
func TestCloneIsRefused(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	c.Stop(3)
	cfg, dir := c.Config(3), t.TempDir()
	from := cfg.StateDir()
	cfg.DataDir, cfg.Join, cfg.Nodes, cfg.AdvertiseAddr = dir, c.Addrs[:2], nil, freeport.Addr(t)
	if err := os.CopyFS(cfg.StateDir(), os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	c.start(3)
	refused := func() {
		t.Helper()
		clone, err := ha.Open(c.Context(), cfg, &Database{})
		if err == nil { // no node has answered in time
			defer clone.Close()
			Await(t, "the clone leaves", func() bool { return strings.Contains(clone.Status().Blocked, "is a clone") })
		} else if !errors.Is(err, core.ErrClone) {
			t.Fatal(err)
		}
	}
	refused()
	c.Stop(3)
	refused()
}

// A clone whose list has only the addresses of clones does not look for the nodes of the original cluster.
//
//test:long
func TestClonedClusterStaysApart(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	c.Stop(3)
	cfg := c.Config(3)
	cfg.Nodes = []string{freeport.Addr(t), freeport.Addr(t), freeport.Addr(t)}
	clone, err := ha.Open(c.Context(), cfg, &Database{})
	if err != nil {
		t.Fatal(err)
	}
	defer clone.Close()
	if found := addresses(clone).Lookup(1); len(found) != 1 || found[0] != cfg.Nodes[0] {
		t.Errorf("the clone looks for node 1 at %v, and the original is at %s", found, c.Addrs[0])
	}
}
