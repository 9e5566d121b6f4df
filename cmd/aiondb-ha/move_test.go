package main

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestMoveSucceedsOnlyWithTheNamedVoters(t *testing.T) {
	waiting := &api.PendingMove{To: []protocol.NodeID{1, 4}, Step: "node 4 \x1b[2Jlags"}
	for _, c := range []struct {
		line    string
		pending *api.PendingMove
		code    int
		says    string
	}{
		{"move", nil, 2, "--to is missing"},
		{"move --to 1,,2", nil, 2, "--to: "},
		{"move --to 4,5", nil, 1, "node 4 does not answer"},
		{"move --to 2,1,2", nil, 0, "the voters are 1, 2, and node 1 is primary"},
		{"move --to 1", nil, 1, "the voters are 1, 2, because"},
		{"move --to 1,2", waiting, 1, "a later order"},
		{"move --to 1,4 --timeout 400ms", waiting, 1, "lags (0s)\naiondb-ha: not done after"},
	} {
		f := fakenode.New()
		f.Current.Move = c.pending
		code, stdout, stderr := newCLI(t, f).run("", strings.Fields(c.line)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.says) || strings.Contains(stderr, "\x1b") {
			t.Errorf("%s: exit %d, want %d and %q: %q", c.line, code, c.code, c.says, stdout+stderr)
		}
	}
}

func TestStatusSaysWhatADisasterWouldLose(t *testing.T) {
	f := fakenode.New()
	f.Current.Replicas = []api.Replica{{NodeID: 4, Connected: true, LossMS: new(int64(1234))}, {NodeID: 5}}
	_, stdout, _ := newCLI(t, f).run("", "status")
	for _, want := range []string{"node 4, a disaster would lose at most 1.2 s of commits",
		"node 5, cut off; it is not known"} {
		if !strings.Contains(stdout, want) {
			t.Errorf("want %q in:\n%s", want, stdout)
		}
	}
}

func TestStatusShowsTheLagOfTheArchive(t *testing.T) {
	f := fakenode.New()
	f.Current.Database = "PostgreSQL 18.1"
	f.Current.Archive = &protocol.ArchiveState{CompleteTo: 0x3000000, LagBytes: 32 << 20, LagSeconds: 7}
	_, stdout, _ := newCLI(t, f).run("", "status")
	if !strings.Contains(stdout, "complete up to LSN 0/3000000, 3") || !strings.Contains(stdout, "7.0s behind") {
		t.Error(stdout)
	}
}
