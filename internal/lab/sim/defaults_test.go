// The overlay changes the runtime, so every import is compiled again for it. The root package has many.

//go:build !replay

package sim

import (
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
)

// TestSettingsAreTheDefaults checks that the simulated settings are the product's defaults.
func TestSettingsAreTheDefaults(t *testing.T) {
	want := core.Settings{CheckInterval: ha.DefaultHealthCheckInterval, CheckTimeout: ha.DefaultHealthCheckTimeout,
		ElectionTimeout: ha.DefaultElectionTimeout, GossipInterval: gossip.DefaultInterval}
	if settings != want {
		t.Errorf("%+v are simulated, the defaults are %+v", settings, want)
	}
}
