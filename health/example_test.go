package health_test

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Node 1 watches the primary, which may be silent for five seconds.
func ExampleMonitor_Primary() {
	monitor := health.New(1, 5*time.Second)
	check := func(now time.Time) {
		switch primary := monitor.Primary(now); primary.Kind {
		case health.Healthy:
			fmt.Println("node", primary.Node, "is healthy")
		case health.Unreachable:
			fmt.Println("node", primary.Node, "has been silent for", now.Sub(primary.LastSeen))
		case health.Unknown:
			fmt.Println("no primary is known")
		}
	}

	start := time.Now()
	check(start)
	monitor.ObserveHeartbeat(start, protocol.Heartbeat{Epoch: 1, NodeID: 2, Role: protocol.RolePrimary}, 0)
	check(start.Add(time.Second))
	check(start.Add(6 * time.Second))
	// Output:
	// no primary is known
	// node 2 is healthy
	// node 2 has been silent for 6s
}
