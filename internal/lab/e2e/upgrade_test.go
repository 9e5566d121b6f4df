package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// oldEnv is the path of an earlier version of the program, for TestUpgrade.
const oldEnv = "AIONDB_E2E_OLD"

// A cluster of an earlier version is upgraded node by node under load, as the guide says, and then taken
// back. No acknowledged write is lost.
func TestUpgrade(t *testing.T) {
	old := os.Getenv(oldEnv)
	if old == "" {
		t.Skip("needs an earlier version: make upgrade-test")
	}
	program := filepath.Join(t.TempDir(), "aiondb-ha") // a link to the version that the next start uses
	install := func(version string) {
		t.Helper()
		if err := os.Symlink(version, program+".new"); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(program+".new", program); err != nil {
			t.Fatal(err)
		}
	}
	install(old)
	c := newClusterWith(t, localcluster.Config{Binary: program, Env: patient})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
	load := newLoad(t, c)
	ctx := within(t, 2*patience)

	restart := func(id protocol.NodeID) {
		t.Helper()
		if clean, err := c.Terminate(id, patience); err != nil || !clean {
			t.Fatalf("node %d was asked to end: clean %v, %v", id, clean, err)
		}
		if err := c.Start(id); err != nil {
			t.Fatal(err)
		}
		settle(t, c)
		if err := load.WaitAcks(ctx, 100); err != nil {
			t.Fatalf("after the restart of node %d: %v", id, err)
		}
	}
	status := func() api.Status {
		s, err := c.API(1).Status(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	install(binary)
	restart(1)
	await(t, "node 1 sees two versions, and that the upgrade may go on", func() bool {
		s := status()
		return len(s.Versions) == 2 && s.RestartRisk == ""
	})
	checkDryRunsBesideOldNodes(t, c, old)
	restart(2)
	restart(3)
	await(t, "all nodes have the new version", func() bool { return len(status().Versions) == 1 })
	await(t, "all nodes have one identity of the cluster", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n localcluster.Node) bool {
			s, err := c.API(n.ID).Status(ctx)
			return err != nil || s.ClusterID == "" || s.ClusterID != status().ClusterID
		})
	})
	install(old)
	for _, n := range slices.Backward(c.Nodes()) {
		restart(n.ID)
	}
	if err := load.Close(); err != nil {
		t.Fatal(err)
	}
	data, _, err := c.DumpPrimary(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	checkUpgrade(t, load.Acks(), data)
}

// checkUpgrade checks that no write was lost during an upgrade, and that writes never stopped for long.
func checkUpgrade(t *testing.T, acks []localcluster.Op, data map[string]string) {
	t.Helper()
	checkRecord(t, acks, data)
	gap := localcluster.LongestGap(acks, localcluster.Interval{From: acks[0].End, To: acks[len(acks)-1].End}).Length()
	if t.Logf("%d writes, the longest pause %v", len(acks), gap); gap > tortureGap {
		t.Errorf("writes have stopped for %v, want at most %v", gap, tortureGap)
	}
}
