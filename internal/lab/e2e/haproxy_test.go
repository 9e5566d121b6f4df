package e2e

import (
	"net/http"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/haproxy"
	"github.com/aiondb/aiondb-ha/protocol"
)

// balancerEnv is how many primaries TestBalancer kills, and how many it freezes; without it, one.
const balancerEnv = "AIONDB_E2E_BALANCER"

// A client without a timeout can write again behind the HAProxy of deploy, after the primary is killed or frozen.
// The test logs how long it could not.
func TestBalancer(t *testing.T) {
	if _, err := haproxy.Find(); err != nil {
		t.Skip(err)
	}
	c, _ := startCluster(t, 3)
	var servers []haproxy.Server
	for _, n := range c.Nodes() {
		servers = append(servers, haproxy.Server{Data: n.DataAddr(), Probe: n.APIAddr})
	}
	balancer, err := haproxy.Start("../../../deploy/haproxy/haproxy.cfg", t.TempDir(), servers)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if log := balancer.Stop(); t.Failed() {
			t.Logf("haproxy:\n%s", log)
		}
	})
	write := func() bool {
		began := time.Now()
		r, err := send(within(t, patience), http.MethodPut, "http://"+balancer.Primary+"/v1/data/key", "value")
		if time.Since(began) >= patience {
			t.Fatal("HAProxy has kept a session to the former primary")
		}
		return err == nil && r.counts()
	}
	trials, _ := strconv.Atoi(os.Getenv(balancerEnv))
	for _, fault := range []struct {
		name           string
		inject, repair func(protocol.NodeID) error
	}{{"kills", c.Kill, c.Start}, {"freezes", c.Pause, c.Resume}} {
		var gaps []time.Duration
		for range max(1, trials) {
			primary := settle(t, c).NodeID
			await(t, "a write goes through the balancer", write)
			last := time.Now()
			if err := fault.inject(primary); err != nil {
				t.Fatal(err)
			}
			await(t, "writes go on", write)
			gaps = append(gaps, time.Since(last).Round(time.Millisecond))
			if err := fault.repair(primary); err != nil {
				t.Fatal(err)
			}
		}
		slices.Sort(gaps)
		t.Logf("clients could not write for %v (median of %d %s), at most %v", gaps[len(gaps)/2], len(gaps), fault.name,
			gaps[len(gaps)-1])
	}
}
