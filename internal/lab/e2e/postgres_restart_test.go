package e2e

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A removed node gets no stream, so its server never works again. The restart may still stop at a member whose server
// is down for the change of the write quorum.
func TestRestartWaitsForNoRemovedNode(t *testing.T) {
	slow(t)
	const limit = 25 * time.Second
	n := &postgresNodes{t: t, Cluster: newClusterWith(t, localcluster.Config{
		Nodes: 5, Engine: engines.Postgres, Dir: filepath.Join(postgresHome(t), "c")})}
	if err := n.StartAll(); err != nil {
		t.Fatal(err)
	}
	primary := n.whole()
	replicas := slices.DeleteFunc([]protocol.NodeID{1, 2, 3, 4, 5}, func(id protocol.NodeID) bool { return id == primary })
	node, first, ended := n.Node(primary), n.connect(replicas[0]), make(chan result, 1)
	go func() {
		defer close(ended)
		ended <- cli(t, node, "postgres", "restart", node.DataDir, "--timeout", limit.String())
	}()
	if _, err := first.Query(t.Context(), "SELECT pg_sleep(60)"); err == nil {
		t.Error("the first server has not restarted")
	}
	if r := cli(t, node, "node", "remove", replicas[3].String()); r.code != 0 {
		t.Errorf("node remove: %+v", r)
	}
	if r := <-ended; r.code != 0 && r.took >= limit {
		t.Errorf("the restart has waited in vain: %+v", r)
	}
}
