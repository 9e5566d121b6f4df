package consensus

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestQueuedRequestsEndWithRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conf, store := raft.DefaultConfig(), raft.NewInmemStore()
		conf.LocalID, conf.BatchApplyCh, conf.Logger = "1", true, hclog.NewNullLogger()
		_, wire := raft.NewInmemTransport("")
		r, err := raft.NewRaft(conf, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), wire)
		if err != nil {
			t.Fatal(err)
		}
		r.Shutdown().Error()
		done := make(chan struct{})
		close(done)
		for range 40 { // Raft queues about half of them
			if err := endingWith(done, r.Apply(nil, 0)).Error(); !errors.Is(err, raft.ErrRaftShutdown) {
				t.Fatal(err)
			}
		}
	})
}
