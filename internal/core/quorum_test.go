package core

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestQuorumWatch(t *testing.T) {
	var w quorumWatch
	began := time.Unix(1_800_000_000, 0)
	now := began
	three, four := []protocol.NodeID{1, 2, 3}, []protocol.NodeID{1, 2, 3, 4}
	var lines []string
	var lost []protocol.NodeID
	check := func(voters []protocol.NodeID, times int, reachable ...protocol.NodeID) {
		for range times {
			now = now.Add(pace.PollSlow)
			if text := w.observe(now, voters, reachable, lost); text != "" {
				lines = append(lines, text)
			}
		}
	}
	want := func(what string, texts ...string) {
		t.Helper()
		if !slices.Equal(lines, texts) {
			t.Errorf("%s: %q, want %q", what, lines, texts)
		}
		lines = nil
	}
	check(nil, 3, 1)
	want("without voters")
	check(three, 3, 1, 2)
	check(three, 1, 1) // this process was stopped
	check(three, 3, 1, 2)
	want("with a quorum")
	check(three, 100, 1)
	want("without a quorum", "no quorum: nodes 2 and 3 do not vote")
	check(three, 2, 1, 3)
	want("a quorum again", "there is a quorum again, after 1m40s")
	lost = three[:2]
	check(three, 2, 1, 2, 3)
	want("two lost directories", "no quorum: nodes 1 and 2 do not vote")
	lost = nil
	check(three, 1, 1, 2, 3)
	want("the directories are back", "there is a quorum again, after 2s")
	check(four, 2, 1, 4)
	want("half of the voters", "no quorum: nodes 2 and 3 do not vote")
	check(three, 24*3600, 1)
	if len(lines) < 5 || len(lines) > 12 || lines[0] != "no quorum for 5m1s: nodes 2 and 3 do not vote" {
		t.Errorf("%d reminders a day: %q", len(lines), lines)
	}
	if got := doNotVote([]protocol.NodeID{3}) + "; " + doNotVote(four[1:]); got !=
		"node 3 does not vote; nodes 2, 3 and 4 do not vote" {
		t.Error(got)
	}
}
