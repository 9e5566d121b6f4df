package logstore_test

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

func TestBootstrapRepeatsOnlyAnInterruptedOne(t *testing.T) {
	conf := raft.DefaultConfig()
	conf.LocalID = "a"
	members := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}
	_, transport := raft.NewInmemTransport("a")
	for name, c := range map[string]struct {
		term, vote, entry, snapshot uint64
		want                        error
	}{
		"new":         {},
		"interrupted": {term: 1},
		"finished":    {term: 1, entry: 1, want: raft.ErrCantBootstrap},
		"voted":       {term: 1, vote: 1, want: raft.ErrCantBootstrap},
		"later term":  {term: 2, want: raft.ErrCantBootstrap},
		"snapshot":    {term: 1, snapshot: 5, want: raft.ErrCantBootstrap},
	} {
		store, snapshots := logstore.NewMemory(), raft.NewInmemSnapshotStore()
		store.SetUint64([]byte(logstore.KeyCurrentTerm), c.term)
		if c.vote > 0 {
			store.SetUint64([]byte(logstore.KeyLastVoteTerm), c.vote)
		}
		if c.entry > 0 {
			store.StoreLog(&raft.Log{Index: c.entry, Term: 1})
		}
		if c.snapshot > 0 {
			snapshots.Create(1, c.snapshot, 1, members, 1, transport)
		}
		err := logstore.Bootstrap(conf, store, store, snapshots, transport, members)
		if last, _ := store.LastIndex(); !errors.Is(err, c.want) || err == nil && last != 1 {
			t.Errorf("%s: %v, with last index %d; want %v", name, err, last, c.want)
		}
	}
}
