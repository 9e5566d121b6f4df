package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node that has moved may run although nothing listens at its old address.
func TestRecoverShowsWhereItLooked(t *testing.T) {
	var stdout bytes.Buffer
	s := &statedir.Survivor{Others: statedir.Others{Stopped: []protocol.NodeID{2},
		Addresses: map[protocol.NodeID][]string{2: {"10.0.0.2:7600"}}}}
	if err := showSurvivor(&app{stdout: &stdout}, s, ""); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"2 (10.0.0.2:7600)", "set\nAIONDB_HA_CLUSTER_NODES to the present addresses"} {
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("want %q: %s", want, &stdout)
		}
	}
}

// A node whose database has no log that the command can read can go on, too. Looking at it does not change the time of
// the last write.
func TestRecoverWithoutPosition(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ha", "node-1")
	files, err := statedir.Open(t.Context(), statedir.Config{Dir: dir, FloorPath: filepath.Join(dir, "fencing.json"),
		Lease: time.Millisecond, Logger: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	voters := raft.Configuration{Servers: []raft.Server{{ID: "1", Address: "127.0.0.1:1"}}}
	err = files.Log.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(voters), AppendedAt: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)})
	if err := errors.Join(err, files.Close()); err != nil {
		t.Fatal(err)
	}
	for _, flags := range [][]string{nil, {"--yes", "--dry-run"}, nil} {
		var stdout, stderr bytes.Buffer
		a := &app{ctx: t.Context(), stdout: &stdout, stderr: &stderr}
		code := a.run(append([]string{"recover", dir}, flags...))
		if code != 0 || !strings.Contains(stdout.String(), "an unknown position: ask the database") ||
			!strings.Contains(stdout.String(), "2026-01-02T03:04:05Z") {
			t.Errorf("exit %d: %s%s", code, &stdout, &stderr)
		}
	}
}

// A node that has lost its state directory has made an empty one at its next start.
func TestRecoverOfAnEmptyDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ha", "node-1")
	files, err := statedir.Open(t.Context(), statedir.Config{Dir: dir, FloorPath: filepath.Join(dir, "fencing.json"),
		Lease: time.Millisecond, Logger: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	if err := files.Close(); err != nil {
		t.Fatal(err)
	}
	var stdout, stderr bytes.Buffer
	a := &app{ctx: t.Context(), stdout: &stdout, stderr: &stderr}
	if code := a.run([]string{"recover", dir}); code != 1 || !strings.Contains(stderr.String(), "new cluster adopt it") {
		t.Errorf("exit %d: %s%s", code, &stdout, &stderr)
	}
}

// Root must not leave files that the user of the node cannot read.
func TestRecoverNeedsTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := os.Chown(dir, 1, 1); err != nil {
		t.Fatal(err)
	}
	var stdout, stderr bytes.Buffer
	a := &app{ctx: t.Context(), stdout: &stdout, stderr: &stderr}
	if code := a.run([]string{"recover", dir}); code != 1 || !strings.Contains(stderr.String(), "sudo -u '#1'") {
		t.Errorf("exit %d: %s%s", code, &stdout, &stderr)
	}
}

// The plan says what is lost, and ends with the command that accepts exactly that.
func TestRecoverShowsThePlan(t *testing.T) {
	at := protocol.Position{Timeline: 3, LSN: 900}
	plan := api.Recovery{Position: at, Best: 4, Seen: protocol.Position{Timeline: 3, LSN: 950}, UndoneUpgrade: 18,
		Lost: []protocol.NodeID{1, 2}, LogicalSlots: []string{"audit", "warehouse"},
		Remaining: []api.RemainingNode{{NodeID: 3, Witness: true}, {NodeID: 4, Position: at, Voter: true}}}
	var stdout bytes.Buffer
	if err := showRecovery(&app{stdout: &stdout}, plan, ""); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"all writes after timeline 3, LSN 900", "at least timeline 3, LSN 950",
		"a witness, without a vote", "no second copy", "Nothing was changed", "version 18 is taken back",
		"audit, warehouse: their consumers", "aiondb-ha recover --lost 1,2 --alone --yes\n"} {
		if !strings.Contains(stdout.String(), want) {
			t.Errorf("want %q: %s", want, &stdout)
		}
	}
}

func TestPlanNamesMoreDataWithoutAStateDirectory(t *testing.T) {
	at := func(lsn protocol.LSN) protocol.Position { return protocol.Position{Timeline: 3, LSN: lsn} }
	shown := func(done bool, stateless ...api.StatelessNode) string {
		var stdout bytes.Buffer
		plan := api.Recovery{Done: done, Position: at(900), Best: 4, Lost: []protocol.NodeID{1, 2, 3}, Stateless: stateless,
			Remaining: []api.RemainingNode{{NodeID: 4, Position: at(900), Voter: true}}}
		if err := showRecovery(&app{stdout: &stdout}, plan, ""); err != nil {
			t.Fatal(err)
		}
		return stdout.String()
	}
	unknown, level := api.StatelessNode{NodeID: 1}, api.StatelessNode{NodeID: 2, Position: at(900)}
	more, most := api.StatelessNode{NodeID: 3, Position: at(910)}, api.StatelessNode{NodeID: 2, Position: at(950)}
	for want, got := range map[string]string{
		"no known data; it has lost its state directory":  shown(false, unknown),
		"LSN 950; it has lost its state directory":        shown(false, most),
		"Node 2 has writes that a recovery would give up": shown(false, unknown, most, more),
		"Node 3 has writes that the cluster now lacks":    shown(true, level, more),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q: %s", want, got)
		}
	}
	if got := shown(false, unknown, level); strings.Contains(got, "has writes") {
		t.Errorf("no node has more than the best: %s", got)
	}
}
