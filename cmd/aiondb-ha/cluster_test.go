package main

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestFailoverToAnEmptyNodeNeedsYes(t *testing.T) {
	f := fakenode.New()
	f.Current.Primary, f.Known[1].LSN = protocol.NoNode, 0
	c := newCLI(t, f)
	if code, _, stderr := c.run("", "failover", "--to", "2"); code != 1 || !strings.Contains(stderr, "all data") ||
		f.Rules().Permit != nil {
		t.Errorf("exit %d: %s", code, stderr)
	}
	if code, stdout, stderr := c.run("", "failover", "--to", "2", "--yes"); code != 0 ||
		!strings.Contains(stdout, "all data") {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
}

func TestSwitchoverSaysWhatItWaitsFor(t *testing.T) {
	f := fakenode.New()
	f.Known[1].NotReady = "it is loading"
	if _, _, stderr := newCLI(t, f).run("", "switchover", "--to", "2"); stderr !=
		"waiting for node 2, which is not ready: it is loading\n" {
		t.Error(stderr)
	}
}

func TestCommandsSayThatTheyEndSessions(t *testing.T) {
	for line, ends := range map[string]bool{
		"switchover": true, "pause --node 1": true, "node add a:1": true, "node remove 3": true, "node replace 3": true,
		"timing set 1s": true, "pause": false, "pause --node 2": false, "node add a:1 --replica": false,
	} {
		f := fakenode.New()
		f.Current.Database = "PostgreSQL 18.1 with aiondb_guard"
		if _, _, stderr := newCLI(t, f).run("", strings.Fields(line)...); strings.Contains(stderr, "sessions") != ends {
			t.Errorf("%s: %q", line, stderr)
		}
	}
}

//test:long
func TestHandoverShowsItsProgress(t *testing.T) {
	f := fakenode.New()
	f.Known[0].Condition = &api.Condition{Serving: true, Handover: "preparing: writing a checkpoint"}
	c := newCLI(t, f)
	if _, _, stderr := c.run("", "node", "drain", "1", "--timeout", "1500ms"); strings.Count(stderr, "a checkpoint") != 1 {
		t.Error(stderr)
	}
}

func TestStatusBeforeTheFirstPrimary(t *testing.T) {
	for floor, want := range map[protocol.Epoch]bool{0: true, 2: false} {
		f := fakenode.New()
		f.Current.Primary, f.Current.Epoch, f.Current.Floor = protocol.NoNode, 0, floor
		if _, stdout, _ := newCLI(t, f).run("", "status"); strings.Contains(stdout, "none yet") != want {
			t.Errorf("with floor %d:\n%s", floor, stdout)
		}
	}
}
