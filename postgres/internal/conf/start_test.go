package conf

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

func TestParametersForSlots(t *testing.T) {
	s := &process.Server{Home: &process.Home{Node: 2}}
	value := func(l process.Launch, name string) string {
		all := parameters(s, l)
		if i := slices.Index(all, name); i >= 0 {
			return all[i+1]
		}
		return ""
	}
	for version, gated := range map[[2]int]bool{{16, 9}: false, {17, 6}: false, {17, 7}: true, {18, 0}: false,
		{18, 1}: true, {19, 0}: true} {
		l := process.Launch{Programs: process.Programs{Major: version[0], Minor: version[1]}}
		if got := value(l, AwaitedSlots); (got != "") != gated {
			t.Errorf("version %v waits for %q", version, got)
		}
	}
	for modules, want := range map[string]string{"auth_delay": "", "auth_delay,pg_failover_slots": "aiondb_ha_node2"} {
		l := process.Launch{Configured: map[string]string{"shared_preload_libraries": modules}}
		if got := value(l, "primary_slot_name"); got != want {
			t.Errorf("with %s, a replica uses the slot %q", modules, got)
		}
	}
}

func TestIgnoredTarget(t *testing.T) {
	for text, want := range map[string]string{
		"#recovery_target_name = 'a'\nrecovery_target_action = promote": "",
		"recovery_target_timeline = 'latest'":                           "",
		"recovery_target_xid = 7\nrecovery_target_xid = ''":             "",
		"Recovery_Target_Time '2001-01-01 10:00'":                       "ignores recovery_target_time in",
		"recovery_target = immediate\nrecovery_target_timeline = 3":     "recovery_target, recovery_target_timeline in",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, MainFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := IgnoredTarget(dir); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
