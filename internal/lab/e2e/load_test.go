package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Many clients that write values of the maximum size do not cause a failover.
func TestLargeValuesDeposeNobody(t *testing.T) {
	slow(t)
	n := startNodes(t, 3)
	// With one node down, every commit needs the remaining follower.
	n.must(n.Kill(settle(t, n.Cluster).NodeID%3 + 1))
	if changes, writes := changesUnderLoad(n, 1<<10, 5*time.Second); changes > 0 {
		t.Fatalf("control: %d changes of the primary during %d small writes", changes, writes)
	}
	if changes, writes := changesUnderLoad(n, 128<<10, 20*time.Second); changes > 0 {
		misbehaved(t, "the primary changes without a fault", "%d epochs more, %d writes of 128 KiB done", changes, writes)
	}
}

// changesUnderLoad writes values of a length until the primary changes, or for the given time at most. It returns by
// how much the epoch has grown.
func changesUnderLoad(n *nodes, valueLen int, limit time.Duration) (changes int, writes int64) {
	const clients = 64
	before := settle(n.t, n.Cluster)
	ctx, cancel := context.WithTimeout(n.t.Context(), limit)
	defer cancel()
	value := strings.Repeat("a", valueLen)
	var written atomic.Int64
	var writers sync.WaitGroup
	for i := range clients {
		writers.Go(func() {
			for ctx.Err() == nil {
				r, err := n.ask(ctx, before.NodeID, http.MethodPut, fmt.Sprintf("/v1/kv/key-%d", i), value)
				if err == nil && r.status == http.StatusOK {
					written.Add(1)
				}
			}
		})
	}
	_, _ = n.WaitPrimary(ctx, before.Epoch) // an error is the expected case: the time is over
	cancel()
	writers.Wait()
	return int(settle(n.t, n.Cluster).Epoch - before.Epoch), written.Load()
}
