package main

import (
	"fmt"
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
