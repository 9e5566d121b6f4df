package embedded

import (
	"os"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

func warns(n *ha.Node, words string) bool {
	return strings.Contains(strings.Join(n.Status().Warnings, "\n"), words)
}

// The primary starts without its disk, and no other node may take over. When the disk is back, the node goes on.
//
//test:long
func TestNoReplacementWithoutAPrimary(t *testing.T) {
	t.Parallel()
	c := Start(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	lost := c.Primary(protocol.NoNode)
	others := []protocol.NodeID{lost%3 + 1, (lost+1)%3 + 1}
	for _, id := range others {
		must(c.Nodes[id].BeginMaintenance(c.Context(), id, ""))
	}
	c.Stop(lost)
	dir := c.Config(lost).DataDir
	must(os.Rename(dir, dir+".away"))
	c.start(lost)
	for _, id := range others {
		n := c.Nodes[id]
		Await(t, "status asks for the directory", func() bool { return warns(n, "put that directory back") })
		err := n.ReplaceNode(t.Context(), lost, "")
		if err == nil || !strings.Contains(err.Error(), "there is no primary") {
			t.Fatalf("node %d answers: %v", id, err)
		}
	}

	c.Stop(lost)
	must(os.RemoveAll(dir))
	must(os.Rename(dir+".away", dir))
	c.start(lost)
	if primary := c.Primary(protocol.NoNode); primary != lost {
		t.Fatalf("node %d is primary", primary)
	}
	if warns(c.Nodes[lost], "no vote yet") {
		t.Error("the refused order is pending")
	}
}

// A script orders the replacement before another node has taken over.
//
//test:long
func TestReplacementAwaitsTheFailover(t *testing.T) {
	t.Parallel()
	c := Start(t)
	lost := c.Primary(protocol.NoNode)
	next := lost%3 + 1
	for _, id := range []protocol.NodeID{next, next%3 + 1} {
		if err := c.Nodes[id].BeginMaintenance(c.Context(), id, ""); err != nil {
			t.Fatal(err)
		}
	}
	c.Stop(lost)
	if err := os.RemoveAll(c.Config(lost).DataDir); err != nil {
		t.Fatal(err)
	}
	c.start(lost)
	n, ctx, ordered := c.Nodes[next], c.Context(), make(chan error, 1)
	Await(t, "the loss is known", func() bool { return warns(n, "put that directory back") })
	go func() { ordered <- n.ReplaceNode(ctx, lost, "") }()
	if err := n.EndMaintenance(ctx, next); err != nil {
		t.Fatal(err)
	}
	if err := <-ordered; err != nil {
		t.Fatal(err)
	}
	Await(t, "the order is stored", func() bool { return warns(n, "its replacement is ordered") })
}
