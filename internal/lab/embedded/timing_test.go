package embedded

import (
	"cmp"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestResetBesideAPrimaryIsGradual(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Stop(3)
	c.timeout = 0 // node 3 has no timeouts in its settings
	c.start(3)
	c.Primary(protocol.NoNode)
	n := c.Nodes[3]
	Await(t, "node 3 has the timing of the cluster", func() bool { return n.Timing().Adopted })
	c.Primary(protocol.NoNode)
	if reset, err := n.ResetTiming(c.Context(), ha.Timing{HealthCheckTimeoutMS: 1500}, ""); err != nil || !reset.Gradual {
		t.Fatalf("%+v, %v", reset, err)
	}
	Await(t, "node 3 adopts it", func() bool { return n.Timing().Adopted && n.Timing().HealthCheckTimeoutMS == 1500 })
	if warnings := strings.Join(n.Status().Warnings, "\n"); strings.Contains(warnings, "the settings of this node") {
		t.Error(warnings)
	}
}

//test:long
func TestOnlySettingsPinANewCluster(t *testing.T) {
	t.Parallel()
	for name, set := range map[string]func(*ha.Config){
		"":         func(*ha.Config) {},
		"profile":  func(c *ha.Config) { c.Profile = ha.ProfileDefault },
		"interval": func(c *ha.Config) { c.HealthCheckInterval = ha.DefaultHealthCheckTimeout / 2 },
		"timeout":  func(c *ha.Config) { c.HealthCheckTimeout = ha.DefaultHealthCheckTimeout },
	} {
		cfg := (&Cluster{Addrs: []string{freeport.Addr(t)}, dir: t.TempDir()}).Config(1)
		cfg.HealthCheckInterval = 0
		set(&cfg)
		n, err := ha.Open(t.Context(), cfg, &Database{})
		if err != nil {
			t.Fatal(err)
		}
		Await(t, "the first timing", func() bool { return n.Timing().Adopted })
		want := ha.Timing{HealthCheckTimeoutMS: ha.DefaultHealthCheckTimeout.Milliseconds(),
			HealthCheckIntervalMS: cmp.Or(cfg.HealthCheckInterval, ha.DefaultHealthCheckInterval).Milliseconds(),
			ElectionTimeoutMS:     ha.DefaultElectionTimeout.Milliseconds()}
		if got := n.Timing(); got.Automatic != (name == "") || got.Timing != want {
			t.Errorf("with the setting %q: %+v", name, got)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}

//test:long
func TestTimeoutIsFreedAndPinnedAgain(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	n := c.Nodes[2]
	Await(t, "node 2 has the timing of the cluster", func() bool { return n.Timing().Adopted })
	if n.Timing().Automatic {
		t.Fatal("the settings have not pinned the timeout")
	}
	first, err := n.AutoTiming(c.Context(), "a test")
	if err != nil {
		t.Fatal(err)
	}
	Await(t, "the cluster chooses", func() bool { return n.Timing().Adopted && n.Timing().Automatic })
	if now := n.Timing(); now.HealthCheckTimeoutMS < first.HealthCheckTimeoutMS || now.Set.Reason == "" {
		t.Errorf("%+v after %+v", now, first)
	}
	if warnings := strings.Join(n.Status().Warnings, "\n"); !strings.Contains(warnings, "the cluster chooses its own") {
		t.Errorf("no warning names the settings: %s", warnings)
	}
	Await(t, "it is pinned again", func() bool {
		return n.SetTiming(c.Context(), ha.Timing{HealthCheckTimeoutMS: 1500}, "") == nil && !n.Timing().Automatic
	})
}
