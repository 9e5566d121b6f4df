package raftversion

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestUntestedRaftIsNamed(t *testing.T) {
	for _, c := range []struct {
		built debug.Module
		want  string
	}{
		{debug.Module{Path: module, Version: tested}, ""},
		{debug.Module{Path: module + "-wal", Version: "v0.4.2"}, ""},
		{debug.Module{Path: module, Version: "v9.0.0", Replace: &debug.Module{Path: module, Version: tested}}, ""},
		{debug.Module{Path: module, Version: "v9.0.0"}, "raft v9.0.0,"},
		{debug.Module{Path: module, Version: tested, Replace: &debug.Module{Path: "../raft"}}, "../raft,"},
		{debug.Module{Path: module, Version: tested, Replace: &debug.Module{Path: "example.com/fork", Version: tested}},
			"example.com/fork"},
	} {
		if got := warning([]*debug.Module{&c.built}); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q, want %q in it", c.built, got, c.want)
		}
	}
}

func TestTestedRaftIsTheRequiredOne(t *testing.T) {
	for _, file := range []string{"../../go.mod", "../../docs/design/raft.md"} {
		if text, err := os.ReadFile(file); !strings.Contains(string(text), "hashicorp/raft "+tested) {
			t.Errorf("%s does not name %s (%v): check docs/design/raft.md against the new version, then change the constant",
				file, tested, err)
		}
	}
}
