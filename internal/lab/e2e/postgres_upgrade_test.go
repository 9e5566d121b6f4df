package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PostgreSQL nodes of an earlier version are upgraded under load. In between, a primary of each version
// commits with a replica of the other version alone.
func TestUpgradePostgres(t *testing.T) {
	old := os.Getenv(oldEnv)
	if old == "" {
		t.Skip("needs an earlier version: make upgrade-test")
	}
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, program := within(t, 2*postgresPatience), filepath.Join(t.TempDir(), "aiondb-ha")
	check(os.Symlink(old, program))
	n := &postgresNodes{t: t, Cluster: newClusterWith(t, localcluster.Config{Binary: program, Engine: engines.Postgres,
		Dir: filepath.Join(postgresHome(t), "c"), Env: patient})}
	check(n.StartAll())
	first := n.whole()
	second, third := first%3+1, (first+1)%3+1
	load, err := n.NewLoad(localcluster.LoadConfig{Writers: 1})
	check(err)
	defer load.Close()
	stop := func(id protocol.NodeID) {
		_, err := n.Terminate(id, postgresPatience)
		check(errors.Join(err, load.WaitAcks(ctx, 50)))
	}
	start := func(id protocol.NodeID, version string) {
		check(errors.Join(os.Remove(program), os.Symlink(version, program), n.Start(id)))
		n.whole()
	}
	check(load.WaitAcks(ctx, 50))
	stop(second)
	start(second, binary)
	stop(third)                                                                  // an old primary, a new replica
	check(errors.Join(n.Switchover(ctx, first, second), load.WaitAcks(ctx, 50))) // and the other way round
	start(third, binary)
	n.crash(second)
	start(second, old) // the way back, after a crash
	for _, id := range []protocol.NodeID{first, second} {
		stop(id)
		start(id, binary)
	}
	check(load.Close())
	data, _, err := n.DumpPrimary(ctx, 0)
	check(err)
	checkUpgrade(t, load.Acks(), data)
}
