package e2e

import (
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Two of three nodes return with empty disks, then the third one with its data. No
// committed data is lost.
func TestNodesWithoutDisksEraseNothing(t *testing.T) {
	slow(t)
	const keys = 20
	n := startNodes(t, 3)
	for i := range keys {
		n.putKey(1, fmt.Sprintf("key-%d", i), "value")
	}
	missing := func() int {
		var list struct{ Entries []struct{ Key string } }
		await(t, "node 1 answers a current read", func() bool {
			r, err := n.ask(within(t, 5*time.Second), 1, http.MethodGet, "/v1/kv?prefix=key-&timeout=1s", "")
			if err != nil || r.status != http.StatusOK {
				return false
			}
			r.decode(t, &list)
			return true
		})
		return keys - len(list.Entries)
	}
	for _, node := range n.Nodes() {
		n.must(n.Kill(node.ID))
	}
	n.must(n.StartAll())
	before := settle(t, n.Cluster)
	if missing := missing(); missing > 0 {
		t.Fatalf("control: %d of %d keys are gone after a restart of all nodes", missing, keys)
	}

	for _, node := range n.Nodes() {
		n.must(n.Kill(node.ID))
	}
	for id := protocol.NodeID(2); id <= 3; id++ {
		n.must(os.RemoveAll(n.Node(id).DataDir))
		n.must(n.Start(id))
	}
	if !holdsWithin(t, 5*time.Second, func() bool {
		r, err := n.ask(within(t, time.Second), 2, http.MethodPut, "/v1/kv/new?timeout=500ms", "value")
		return err == nil && r.status == http.StatusOK
	}) {
		return // there is no new cluster
	}
	for id := protocol.NodeID(2); settle(t, n.Cluster).Epoch <= before.Epoch; id = 5 - id {
		n.makePrimary(id) // the one with the newer term prevails
	}
	n.must(n.Start(1))
	if missing := missing(); missing > 0 {
		misbehaved(t, "committed keys are gone", "%d of %d", missing, keys)
	}
}

// A second process with the ID of a running node, but another directory and address, never takes that node's place.
func TestSecondNodeWithTheSameIDIsRefused(t *testing.T) {
	slow(t)
	n := startNodes(t, 3)
	double := newClusterWith(t, localcluster.Config{Nodes: 1, NodeEnv: func(node localcluster.Node) []string {
		return append(n.PeerSettings(3), "AIONDB_HA_NODE_ID=3", "AIONDB_HA_ADVERTISE_ADDR="+node.Addr,
			"AIONDB_HA_AUTH_TOKEN_FILE="+n.SecretPath())
	}})
	n.must(double.Start(1))
	await(t, "the second node 3 runs or has ended", func() bool {
		_, err := double.Status(t.Context(), 1)
		return err == nil || double.Exited() != nil
	})
	if double.Exited() != nil {
		double.Excuse(1)
		return
	}
	n.must(n.Kill(3))
	killed := time.Now()
	var status localcluster.Status
	if holdsWithin(t, 10*time.Second, func() bool {
		status, _ = double.Status(t.Context(), 1)
		return status.Primary != protocol.NoNode
	}) {
		misbehaved(t, "an empty node takes the place of a voter", "follows node %d %v after the death of the original node",
			status.Primary, time.Since(killed).Round(time.Millisecond))
	}
}

// Removing the running primary from the list of nodes is refused, or the primary
// continues to accept writes.
func TestRemovingThePrimaryStopsNoWrites(t *testing.T) {
	slow(t)
	const writes = 5
	n := startNodes(t, 3, patient...)
	n.makePrimary(1)
	fails := func() bool {
		r, err := n.ask(within(t, 5*time.Second), 1, http.MethodPut, "/v1/data/key?timeout=500ms", "value")
		return err != nil || !r.counts()
	}
	if fails() {
		t.Fatal("control: a write fails before the removal")
	}
	removal := cli(t, n.Node(1), "node", "remove", "1")
	if !holdsWithin(t, 2*time.Second, fails) {
		return
	}
	failed := 1
	for range writes - 1 {
		if fails() {
			failed++
		}
	}
	if !fails() {
		return // the failures were temporary
	}
	probe, err := n.ask(within(t, patience), 1, http.MethodGet, "/primary", "")
	n.must(err)
	misbehaved(t, "writes fail after node remove", "%d of %d; exit status %d, /primary %d", failed, writes,
		removal.code, probe.status)
}
