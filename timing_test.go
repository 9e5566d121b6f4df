package ha

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestResetBesideAPrimaryIsGradual(t *testing.T) {
	c := newTestCluster(t)
	c.stop(3)
	c.timeout = 0 // node 3 has no timeouts in its settings
	c.start(3)
	c.primary(protocol.NoNode)
	n := c.nodes[3]
	await(t, "node 3 has the timing of the cluster", func() bool { return n.Timing().Adopted })
	c.primary(protocol.NoNode)
	if reset, err := n.ResetTiming(c.context(), Timing{HealthCheckTimeoutMS: 1500}, ""); err != nil || !reset.Gradual {
		t.Fatalf("%+v, %v", reset, err)
	}
	await(t, "node 3 adopts it", func() bool { return n.Timing().Adopted && n.Timing().HealthCheckTimeoutMS == 1500 })
	if warnings := strings.Join(n.Status().Warnings, "\n"); strings.Contains(warnings, "the settings of this node") {
		t.Error(warnings)
	}
}

func TestOnlySettingsPinANewCluster(t *testing.T) {
	for name, set := range map[string]func(*Config){
		"":         func(*Config) {},
		"profile":  func(c *Config) { c.Profile = ProfileDefault },
		"interval": func(c *Config) { c.HealthCheckInterval = DefaultHealthCheckTimeout / 2 },
		"timeout":  func(c *Config) { c.HealthCheckTimeout = DefaultHealthCheckTimeout },
	} {
		cfg := (&testCluster{addrs: []string{freeAddr(t)}, dir: t.TempDir()}).config(1)
		cfg.HealthCheckInterval = 0
		set(&cfg)
		n, err := Open(t.Context(), cfg, &modelDatabase{})
		if err != nil {
			t.Fatal(err)
		}
		await(t, "the first timing", func() bool { return n.Timing().Adopted })
		want := timing(DefaultHealthCheckTimeout, cfg.withDefaults().HealthCheckInterval, DefaultElectionTimeout)
		if got := n.Timing(); got.Automatic != (name == "") || got.Timing != want {
			t.Errorf("with the setting %q: %+v", name, got)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestTimeoutIsFreedAndPinnedAgain(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	n := c.nodes[2]
	await(t, "node 2 has the timing of the cluster", func() bool { return n.Timing().Adopted })
	if n.Timing().Automatic {
		t.Fatal("the settings have not pinned the timeout")
	}
	first, err := n.AutoTiming(c.context(), "a test")
	if err != nil {
		t.Fatal(err)
	}
	await(t, "the cluster chooses", func() bool { return n.Timing().Adopted && n.Timing().Automatic })
	if now := n.Timing(); now.HealthCheckTimeoutMS < first.HealthCheckTimeoutMS || now.Set.Reason == "" {
		t.Errorf("%+v after %+v", now, first)
	}
	if warnings := strings.Join(n.Status().Warnings, "\n"); !strings.Contains(warnings, "the cluster chooses its own") {
		t.Errorf("no warning names the settings: %s", warnings)
	}
	await(t, "it is pinned again", func() bool {
		return n.SetTiming(c.context(), Timing{HealthCheckTimeoutMS: 1500}, "") == nil && !n.Timing().Automatic
	})
}
