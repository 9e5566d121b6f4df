package core

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Raft writes the first term before the first configuration, and the power of all founders may fail in between.
func TestFoundersFinishAnInterruptedBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, hosts: map[protocol.NodeID]*host{}}
		r.end.Store(&protocol.Position{})
		for id := protocol.NodeID(1); id <= 4; id++ {
			r.hosts[id] = r.newHost(id)
		}
		defer time.Sleep(time.Minute)
		for _, h := range r.hosts {
			if h.identity.Founders != nil {
				r.must(h.config.Log.SetUint64([]byte(logstore.KeyCurrentTerm), 1))
			}
			r.must(h.start())
			defer h.stop()
		}
		time.Sleep(5 * time.Second)
		if s := r.hosts[1].Driver.Status(); s.Primary == protocol.NoNode {
			t.Errorf("no primary: %+v", s)
		}
	})
}
