package sim

import (
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// Large entries make the log long before there are many of them. Every node then shortens its
// log, and a follower that was away for a while still catches up without a snapshot.
func TestLogIsBoundedByItsSize(t *testing.T) {
	const entryBytes, maxEntries = 4 << 20, 32 // the node takes a snapshot at 128 MiB
	const late = 24                            // entries until the node measures its log again
	withClusterOf(t, 3, Options{entryBytes: entryBytes}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.settledOn(first)
		longest := uint64(0)
		write := func(n int) {
			for i := range n {
				c := command.KvWrite{Key: []byte("key"), Value: []byte{byte(i), byte(i >> 8)}}
				if _, err := first.Propose(t.Context(), c); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
				for _, p := range s.all() {
					longest = max(longest, p.entries())
				}
			}
		}
		write(2 * maxEntries)
		if longest < maxEntries || longest > maxEntries+late {
			t.Errorf("the longest log had %d entries, want %d to %d", longest, maxEntries, maxEntries+late)
		}
		away := s.others(first.id)[0]
		s.crash(away)
		write(maxEntries / 5)
		s.restart(away)
		s.settledOn(first)
		if sent := s.transfers.Load(); sent > 0 {
			t.Errorf("%d snapshots were sent", sent)
		}
		for _, p := range s.all() {
			if got := p.entries(); got < maxEntries/5 {
				t.Errorf("the log of node %d has only %d entries", p.id, got)
			}
		}
	})
}

// Raft looks at its log only after two minutes of a run.
//
//test:long
func TestNodeThatRestartsOftenTakesSnapshots(t *testing.T) {
	withClusterOf(t, 3, Options{entryBytes: 100}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.settledOn(first)
		var writers sync.WaitGroup
		for range 64 {
			writers.Go(func() {
				for range raft.DefaultConfig().SnapshotThreshold / 64 {
					if _, err := first.Propose(t.Context(), command.KvWrite{Key: []byte("key"), Value: []byte{1}}); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		writers.Wait()
		time.Sleep(5 * time.Second)
		for _, p := range s.all() {
			if taken, err := p.snaps.List(); len(taken) != 1 {
				t.Errorf("node %d has %d snapshots (%v), want one", p.id, len(taken), err)
			}
		}
	})
}

// entries returns the length of the node's log.
func (p *process) entries() uint64 { return uint64(p.store.use(1).Log) }
