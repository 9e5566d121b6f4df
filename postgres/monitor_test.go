package postgres

import (
	"errors"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/health"
)

// A replica that has been away may have data of any age, so it does not serve before its stream works.
func TestReplicaServesOnlyOnceItStreams(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	primary := c.elect(2, 1, 2, 3)
	replica := primary%3 + 1
	c.untilFault(replica, "")
	c.kill(replica)
	c.nodes[replica-1] = c.open(replica, nil)
	c.until("a fault of the stream", func() error {
		got := c.nodes[replica-1].Condition()
		if got.Fault == "" {
			t.Fatal("the replica serves without a stream")
		}
		if !strings.HasPrefix(got.Fault, health.FaultNoWAL) || !got.Disconnected {
			return errors.New(got.Fault)
		}
		return nil
	})
	c.demote(replica, 2, primary)
	c.untilFault(replica, "")
}
