package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
)

func TestUpgradeSaysWhatIsLeft(t *testing.T) {
	u := api.Upgrade{Version: 18, Phase: api.UpgradeDone, Nodes: []api.UpgradeNode{
		{NodeID: 1, Stage: api.StageFinished, Notes: []string{"update \x1b[2Jx", "remove"}},
		{NodeID: 2, Stage: api.StageFinished, Notes: []string{"remove"}},
		{NodeID: 3, Stage: api.StageUnlinked, Problem: "the disk is full"}}}
	var out strings.Builder
	describeUpgrade(&out, u)
	if text := out.String(); strings.Count(text, "remove") != 1 || !strings.Contains(text, "remove (node 1, 2)") ||
		!strings.Contains(text, "node 3 has not finished") || strings.Contains(text, "\x1b") {
		t.Errorf("the result is %q", text)
	}
	if steps := upgradeSteps(u); !strings.Contains(steps[0], "point of no return") ||
		!slices.Contains(steps, "node 3: the disk is full") {
		t.Errorf("the steps are %q", steps)
	}
}
