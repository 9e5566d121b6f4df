package proxy

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

func asWitness(s *api.PrimaryState) { s.Node, s.Engine = 4, "" }

// startBesideWitness returns a proxy that knows the primary and the replicas, but not their engine.
func startBesideWitness(t *testing.T, wait time.Duration) *readRig {
	t.Parallel()
	return startReadRig(t, realServers(t).guarded, Config{Server: "sslmode=disable", Wait: wait, Reads: new(ReadConfig)},
		asWitness)
}

// dialEarly begins a login, and returns when the proxy has it or has answered. end returns its result.
func (r *rig) dialEarly() (end func() (*client, error)) {
	var c *client
	var err error
	done := make(chan struct{})
	before := r.waiters()
	go func() {
		defer close(done)
		c, err = dial(r.t, r.address, "app", password, "")
	}()
	eventually(r.t, "the login waits or is over", func() bool {
		select {
		case <-done:
			return true
		default:
			return r.waiters() > before
		}
	})
	return func() (*client, error) { <-done; return c, err }
}

// waiters returns the number of sessions that wait for a server.
func (r *rig) waiters() float64 {
	families, err := r.metrics.registry.Gather()
	check(r.t, err)
	for _, family := range families {
		if family.GetName() == "aiondb_ha_proxy_waiting_sessions" {
			return family.GetMetric()[0].GetGauge().GetValue()
		}
	}
	r.t.Fatal("the metric is missing")
	return 0
}

// Pools connect again as soon as a proxy listens, which is before it has heard all nodes.
func TestFirstSessionsCanMove(t *testing.T) {
	r := startBesideWitness(t, patience)
	r.breakDown(3)
	logins := []func() (*client, error){r.primary.dialEarly(), r.dialEarly()}
	r.primary.announce(func(s *api.PrimaryState) { s.Node, s.Engine = 1, enginePostgres })
	var clients []*client
	for _, end := range logins {
		c, err := end()
		check(t, err)
		c.must("set app.tenant = a")
		clients = append(clients, c)
	}
	r.primary.replace()
	r.restart(2)
	for _, c := range clients {
		if got := c.must("show app.tenant"); got != "a" {
			t.Errorf("the tenant is %q", got)
		}
	}
}

func TestFirstReadOfAnotherEngineIsRefused(t *testing.T) {
	r := startBesideWitness(t, patience)
	end := r.dialEarly()
	r.primary.announce(func(s *api.PrimaryState) { s.Engine = "aiondb" })
	_, err := end()
	expectError(t, err, codeUnsupported, "aiondb has no replicas to read")
}

//test:long
func TestLoginsGoOnIfNoNodeNamesTheEngine(t *testing.T) {
	r := startBesideWitness(t, 2*enginePatience)
	r.primary.connect("app").must("select 1")
	r.connect("app").must("select 1")
}

func TestWhoKnowsTheEngine(t *testing.T) {
	witness := api.PrimaryState{Node: 4, Epoch: 2, Primary: 1, Address: "a", Phase: api.PhaseServing}
	for name, c := range map[string]struct {
		state api.PrimaryState
		knows bool
	}{
		"a witness":                  {witness, false},
		"a replica that lags":        {api.PrimaryState{Node: 2, Epoch: 1, Primary: 3, Engine: enginePostgres}, true},
		"a primary that is embedded": {api.PrimaryState{Node: 1, Epoch: 2, Primary: 1}, true},
	} {
		all, later := newTracker(), witness
		later.Epoch++
		for _, state := range []api.PrimaryState{witness, c.state, later} {
			all.hear(new(peer), state, time.Now())
		}
		if got := all.current; got.knowsEngine != c.knows || got.engine != c.state.Engine {
			t.Errorf("%s: the proxy believes %+v", name, got)
		}
	}
}
