package embedded

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// TestWatchWhileNodesRestart stops and starts the primary during writes. Each watcher continues on
// another node. It sees every acknowledged write once and in order.
//
//test:long
func TestWatchWhileNodesRestart(t *testing.T) {
	t.Parallel()
	const topics, end = 6, "end"
	c := Start(t)
	first := c.Primary(protocol.NoNode)
	var mu sync.Mutex // protects running and acked
	running := map[protocol.NodeID]*ha.Node{1: c.Nodes[1], 2: c.Nodes[2], 3: c.Nodes[3]}
	acked := make([][]uint64, topics)
	node := func(i int) *ha.Node {
		mu.Lock()
		defer mu.Unlock()
		for ; ; i++ {
			if n := running[protocol.NodeID(i%3+1)]; n != nil {
				return n
			}
		}
	}
	ctx := c.Context()
	seen := make([][]uint64, topics)
	var watchers, writers sync.WaitGroup
	for topic := range topics {
		watchers.Go(func() {
			cursor, filter := fsm.From(1), fsm.Filter{Kind: fsm.KindKey, Prefix: fmt.Sprint(topic, "/")}
			for attempt := topic; ; attempt++ {
				for update, err := range node(attempt).Watch(ctx, filter, cursor) {
					if err != nil {
						if !errors.Is(err, ha.ErrClosed) {
							t.Error(err)
							return
						}
						break
					}
					seen[topic], cursor = append(seen[topic], update.Revision), update.Cursor
					if string(update.Value) == end {
						return
					}
				}
				if ctx.Err() != nil {
					t.Errorf("watcher %d has not seen the end, only %d updates", topic, len(seen[topic]))
					return
				}
			}
		})
	}
	writing, stop := context.WithCancel(ctx)
	write := func(ctx context.Context, topic, n int, value string) bool {
		result, err := node(n).Propose(ctx, command.KvWrite{Key: fmt.Appendf(nil, "%d/%d", topic, n%3), Value: []byte(value)})
		if err != nil {
			return false
		}
		mu.Lock()
		defer mu.Unlock()
		acked[topic] = append(acked[topic], result.Index)
		return true
	}
	for topic := range topics {
		writers.Go(func() {
			for n := 0; writing.Err() == nil; n++ {
				write(writing, topic, n, fmt.Sprint(n))
			}
		})
	}
	for range 2 {
		mu.Lock()
		delete(running, first)
		mu.Unlock()
		c.Stop(first)
		next := c.Primary(first)
		c.start(first)
		mu.Lock()
		running[first] = c.Nodes[first]
		mu.Unlock()
		first = next
	}
	stop()
	writers.Wait()
	for topic := range topics {
		for n := 0; !write(ctx, topic, n, end) && ctx.Err() == nil; n++ {
		}
	}
	watchers.Wait()
	total := 0
	for topic, revisions := range seen {
		if !slices.IsSorted(revisions) || len(slices.Compact(slices.Clone(revisions))) != len(revisions) {
			t.Errorf("watcher %d: revisions %v", topic, revisions)
		}
		for _, r := range acked[topic] {
			if _, there := slices.BinarySearch(revisions, r); !there && r <= revisions[len(revisions)-1] {
				t.Errorf("watcher %d has missed revision %d", topic, r)
			}
		}
		total += len(revisions)
	}
	t.Logf("%d updates", total)
}
