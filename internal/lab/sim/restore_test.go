package sim

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A restoration through any node writes only commands of AionDB. It begins new revisions, or says first that
// a node of an older version prevents that. What belongs to the cluster stays.
//
//test:long
func TestRestore(t *testing.T) {
	const keys = 600
	saved := fsm.NewState()
	for i := range keys {
		c := command.KvWrite{Key: fmt.Appendf(nil, "key-%04d", i), Value: bytes.Repeat([]byte{byte(i)}, 100)}
		if r := saved.Apply(uint64(i+1), 1, c); !r.Changed {
			t.Fatal(r)
		}
	}
	for name, older := range map[string]protocol.NodeID{"same versions": protocol.NoNode, "an older node": 3} {
		t.Run(name, func(t *testing.T) {
			withClusterOf(t, 3, Options{older: older}, func(t *testing.T, s *testCluster) {
				first := s.primaryAfter(0, 10*time.Second)
				s.settledOn(first)
				if _, err := first.Propose(t.Context(), command.KvWrite{Key: []byte("later"), Value: []byte{1}}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(3 * time.Second) // the nodes tell each other what they know
				epoch := first.epoch()
				through := s.node(s.others(first.id)[0])
				options := fsm.RestoreOptions{Partial: older != protocol.NoNode}
				if options.Partial {
					through, first = s.node(1), s.node(2)
					if _, err := through.Restore(t.Context(), saved); !errors.Is(err, fsm.ErrRefused) {
						t.Fatalf("with an older node: %v", err)
					}
				}
				if changed, err := through.RestoreWith(t.Context(), saved, options); err != nil || changed != keys+1 {
					t.Fatalf("%d changes, %v", changed, err)
				}
				if changed, err := first.RestoreWith(t.Context(), saved, options); err != nil || changed != 0 {
					t.Errorf("again: %d changes, %v", changed, err)
				}
				first.FSM.Read(func(now *fsm.State) {
					for range now.Difference(saved) {
						t.Fatal("the state differs")
					}
					if renewed := now.KVRevision([]byte("key-0000")) > 1<<20; renewed == options.Partial {
						t.Errorf("new revisions: %v", renewed)
					}
					if history := now.History(); len(history) == 0 || history[len(history)-1].Epoch != epoch {
						t.Errorf("the history is %v", history)
					}
				})
				if batches := first.batches(t); batches > 0 {
					t.Errorf("%d entries with many keys", batches)
				}
			})
		})
	}
}

// batches returns how many entries in the log of a node have many keys.
func (p *process) batches(t *testing.T) (n int) {
	t.Helper()
	last, _ := p.store.LastIndex()
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := p.store.GetLog(i, &l); err != nil {
			t.Fatal(err)
		}
		if command.IsBatch(l.Data) {
			n++
		}
	}
	return n
}
