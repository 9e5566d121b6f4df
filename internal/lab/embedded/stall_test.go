package embedded

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The whole node stalls while the database in the same process continues. The guard rejects
// answers when the lease expires, although nobody closes it, and before the guard of
// another node opens. Here the driver and the heartbeats wait for a lock of the database,
// and no messages arrive.
//
//test:long
func TestOurPartStalls(t *testing.T) {
	c := Start(t)
	old := c.Primary(protocol.NoNode)
	guard := c.Nodes[old].Guard()
	epoch, _ := guard.Epoch()

	stop, database := make(chan struct{}), sync.WaitGroup{}
	defer database.Wait()
	defer close(stop)
	var mu sync.Mutex
	var lastYes time.Duration // when the last successful Check began
	database.Go(func() {
		for tick := time.Tick(100 * time.Microsecond); ; {
			select {
			case <-tick:
			case <-stop:
				return
			}
			if asked := clock.Boot(); guard.Check(epoch) == nil {
				mu.Lock()
				lastYes = asked
				mu.Unlock()
			}
		}
	})
	began := clock.Boot()
	c.dbs[old].mu.Lock()
	goOn := sync.OnceFunc(c.dbs[old].mu.Unlock)
	defer goOn()
	if err := part[*transport.Mux](c.Nodes[old], "mux").Close(); err != nil {
		t.Fatal(err)
	}
	var firstYes time.Duration // when a Check of another node had succeeded
	Await(t, "another node speaks", func() bool {
		for id, n := range c.Nodes {
			if e, open := n.Guard().Epoch(); id != old && open && e > epoch && n.Guard().Check(e) == nil {
				firstYes = clock.Boot()
				return true
			}
		}
		return false
	})
	if err := guard.Check(epoch); !errors.Is(err, fencing.ErrLeaseExpired) {
		t.Errorf("the guard of the stalled node, which nobody has closed, returns %v", err)
	}
	mu.Lock()
	if lastYes > firstYes || lastYes < began {
		t.Errorf("stalled at %v, the database continued until %v, another began at %v", began, lastYes, firstYes)
	}
	t.Logf("the database continued for %v, another began after %v", lastYes-began, firstYes-began)
	mu.Unlock()
}
