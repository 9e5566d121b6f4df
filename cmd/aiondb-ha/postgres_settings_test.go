package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
)

func TestStatesOfServerSettings(t *testing.T) {
	values := map[string]string{"work_mem": "1MB", "shared_buffers": "1GB"}
	says := func(digest string, unused map[string]string) *api.Condition {
		return &api.Condition{Settings: &api.SettingsState{Digest: digest, Unused: unused}}
	}
	nodes := []api.NodeInfo{
		{NodeID: 1, Alive: true, Condition: says(api.SettingsDigest(values),
			map[string]string{"shared_buffers": "pending restart", "huge_pages": "pending restart"})},
		{NodeID: 2},
		{NodeID: 3, Alive: true, Witness: true},
	}
	describe := func() (text string) {
		all, reported := describeServerSettings(values, nodes)
		for _, s := range all {
			text += fmt.Sprintln(s.Name, s.Value != nil, s.Unused)
		}
		return fmt.Sprint(text, reported)
	}
	if got, want := describe(), `huge_pages false map[pending restart:[1] unknown while down:[2]]
shared_buffers true map[pending restart:[1] unknown while down:[2]]
work_mem true map[unknown while down:[2]]
true`; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	nodes = []api.NodeInfo{{NodeID: 1, Alive: true, Condition: says(api.SettingsDigest(nil), nil)}, {NodeID: 2,
		Alive: true}}
	if got, want := describe(), `shared_buffers true map[not applied yet:[1 2]]
work_mem true map[not applied yet:[1 2]]
false`; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestOwnRulesOfServersAreShown(t *testing.T) {
	has := func(rules ...string) *api.Condition {
		return &api.Condition{Settings: &api.SettingsState{OwnRules: rules}}
	}
	all := serverSettings{OwnRules: groupOwnRules([]api.NodeInfo{{NodeID: 1, Condition: has("host all all all md5")},
		{NodeID: 2, Condition: has("host \x1b[2J all all trust")}, {NodeID: 3, Condition: has("host all all all md5")},
		{NodeID: 4}, {NodeID: 5, Witness: true}})}
	got := describeOwnRules(all.only("pg_hba.10-app").OwnRules)
	for _, want := range []string{"pg_hba.conf decides, on node 1, 3:\n  host all all all md5\n", "all all trust\n",
		"node 4 has not reported"} {
		if !strings.Contains(got, want) || strings.Contains(got, "\x1b") {
			t.Errorf("%q lacks %q", got, want)
		}
	}
	if all.only("work_mem").OwnRules != nil {
		t.Error("a setting is shown with rules")
	}
}
