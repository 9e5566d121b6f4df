package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Two nodes with data and a witness. One of the two dies, and writes go on. Then the other one dies, too,
// and the first returns without these writes: it does not become primary. The other one does, and every
// acknowledged write is there.
func TestTwoNodesAndAWitness(t *testing.T) {
	for _, engine := range []string{"demo", "postgres"} {
		t.Run(engine, func(t *testing.T) {
			cfg := localcluster.Config{Env: patient, NodeEnv: func(n localcluster.Node) []string {
				if n.ID == 3 {
					return []string{"AIONDB_HA_WITNESS=true"}
				}
				return nil
			}}
			if engine == "postgres" {
				if _, err := postgres.FindBin(); errors.Is(err, postgres.ErrNotInstalled) {
					t.Skip(err)
				}
				cfg.Engine, cfg.Dir = engines.Postgres, filepath.Join(postgresHome(t), "c")
			}
			c := newClusterWith(t, cfg)
			if err := c.StartAll(); err != nil {
				t.Fatal(err)
			}
			primary, err := c.WaitWhole(within(t, postgresPatience))
			if err != nil {
				t.Fatal(err)
			}
			load, err := c.NewLoad(localcluster.LoadConfig{})
			if err != nil {
				t.Fatal(err)
			}
			defer load.Close()
			acked := func(n int) {
				t.Helper()
				if err := load.WaitAcks(within(t, postgresPatience), n); err != nil {
					t.Fatal(err)
				}
			}
			kill := func(id protocol.NodeID) {
				t.Helper()
				if err := c.Kill(id); err != nil {
					t.Fatal(err)
				}
			}
			acked(100)
			first, second := primary.NodeID, 3-primary.NodeID
			began := time.Now()
			kill(second)
			acked(100) // more than are in flight; after a slow first copy, that needs no new epoch
			t.Logf("node %s acknowledges alone after %v", first, time.Since(began).Round(time.Millisecond))
			acked(100)
			kill(first)
			if err := c.Start(second); err != nil {
				t.Fatal(err)
			}
			err = c.Wait(within(t, postgresPatience), "the reason why it is not primary", func(all []localcluster.Status) bool {
				for _, s := range all {
					if s.NodeID == second && strings.Contains(s.Aside, "node "+first.String()) {
						return true
					}
				}
				return false
			})
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Start(first); err != nil {
				t.Fatal(err)
			}
			acked(100)
			if err := load.Close(); err != nil {
				t.Fatal(err)
			}
			data, _, err := c.DumpPrimary(within(t, postgresPatience), 0)
			if err != nil {
				t.Fatal(err)
			}
			if lost := localcluster.LostWrites(load.Acks(), data, nil); len(lost) > 0 {
				t.Errorf("%d of %d acknowledged writes are lost, the first: %+v", len(lost), load.Acked(), lost[0])
			}
		})
	}
}

// postgresHome returns a directory that the user who runs PostgreSQL can enter.
func postgresHome(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "aiondb-ha-pg-")
	if err == nil {
		err = os.Chmod(dir, 0o711)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		await(t, "the files of PostgreSQL are removed", func() bool { return os.RemoveAll(dir) == nil })
	})
	return dir
}
