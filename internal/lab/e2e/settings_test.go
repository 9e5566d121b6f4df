package e2e

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node list is shortened from five to three by restarting node after node. The network splits while nodes 1 and 2
// have the new list. No acknowledged write may be missing on the primary that the other side elects.
func TestShortenedNodeListLosesNoWrite(t *testing.T) {
	slow(t)
	if acked, lost := splitFiveNodes(t, false); lost > 0 {
		t.Fatalf("control: %d of %d writes are lost with the same list on all nodes", lost, acked)
	}
	if acked, lost := splitFiveNodes(t, true); lost > 0 {
		misbehaved(t, "acknowledged writes are lost", "%d of %d", lost, acked)
	}
}

// splitFiveNodes separates nodes 1 and 2, node 1 being the primary, from the other three, and writes to node 1. It
// returns how many writes were acknowledged after the split, and how many of them the next primary does not have.
func splitFiveNodes(t *testing.T, shortened bool) (acked, lost int) {
	const writes = 20
	n := startNodes(t, 5, patient...)
	defer n.Shutdown(true)
	if shortened {
		list := fmt.Sprintf("AIONDB_HA_CLUSTER_NODES=%s,%s,%s", n.Node(1).Addr, n.Node(2).Addr, n.Node(3).Addr)
		n.restart(2, list)
		n.restart(1, list)
	}
	n.makePrimary(1)
	before, err := n.Status(t.Context(), 1)
	n.must(err)

	// Two sides that never run at the same time are equivalent to a split network: neither
	// hears from the other.
	others := []protocol.NodeID{3, 4, 5}
	for _, id := range others {
		n.must(n.Kill(id))
	}
	acks := make([]bool, writes)
	var writers sync.WaitGroup
	for i := range writes {
		writers.Go(func() {
			r, err := n.ask(within(t, 3*time.Second), 1, http.MethodPut, fmt.Sprintf("/v1/data/key-%d?timeout=1s", i), "value")
			acks[i] = err == nil && r.counts()
		})
	}
	writers.Wait()
	n.must(n.Kill(1))
	n.must(n.Kill(2))
	for _, id := range others {
		n.must(n.Start(id))
	}
	next, err := n.WaitPrimary(within(t, patience), before.Epoch)
	n.must(err)
	data, err := n.Dump(within(t, patience), next.NodeID)
	n.must(err)
	for i, ack := range acks {
		if !ack {
			continue
		}
		acked++
		if data[fmt.Sprintf("key-%d", i)] != "value" {
			lost++
		}
	}
	t.Logf("shortened %v: %d of %d writes acknowledged after the split, %d lost", shortened, acked, writes, lost)
	return acked, lost
}

// The timeouts of the cluster go up and down while the primary stops for a moment and is replaced. From the first write
// that its successor acknowledges on, no current read may return the old value.
func TestOnePrimaryWhileTimeoutsDiffer(t *testing.T) {
	slow(t)
	n := startNodes(t, 3)
	if stale, reads := readFromReplaced(t, n); stale > 0 {
		t.Fatalf("control: %d of %d current reads are stale with the same timeouts on all nodes", stale, reads)
	}
	const rounds = 6 // now and then the node hears from its successor before it answers
	for round := range rounds {
		timing := api.Timing{HealthCheckTimeoutMS: []int64{2000, 250}[round%2]}
		await(t, "the timing is set", func() bool {
			_, err := n.API(2).SetTiming(within(t, patience), timing, "")
			if err != nil {
				t.Log(err) // the last change may still move the leader, and a busy machine has long round trips
			}
			return err == nil
		})
		if stale, reads := readFromReplaced(t, n); stale > 0 {
			t.Fatalf("%d of %d current reads return an old value", stale, reads)
		}
	}
}

// readFromReplaced stops node 1, the primary, until another primary has acknowledged a new value. It returns how many
// of the current reads that were sent to node 1 after that return the old one.
func readFromReplaced(t *testing.T, n *nodes) (stale, reads int) {
	reads = 60
	put := func(id protocol.NodeID, value string) bool {
		r, err := n.ask(within(t, time.Second), id, http.MethodPut, "/v1/data/x?timeout=500ms", value)
		return err == nil && r.counts()
	}
	var before api.Status
	await(t, "the old value is written", func() bool {
		n.makePrimary(1) // again, if it has handed over to adopt the timeouts
		var err error
		before, err = n.Status(t.Context(), 1)
		return err == nil && put(1, "old")
	})
	n.must(n.Pause(1))
	await(t, "the new value is written", func() bool { // the first successor may hand over too
		next, err := n.WaitPrimary(within(t, patience), before.Epoch)
		n.must(err)
		return put(next.NodeID, "new")
	})

	for _, r := range n.readWhenResumed(1, "/v1/data/x?timeout=1s", reads) {
		if !r.counts() {
			continue
		}
		var entry struct{ Value string }
		if r.decode(t, &entry); entry.Value == "old" {
			stale++
		}
	}
	t.Logf("%d of %d current reads are stale", stale, reads)
	settle(t, n.Cluster)
	return stale, reads
}
