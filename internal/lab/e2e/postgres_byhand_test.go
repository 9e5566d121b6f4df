package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
)

// The operator runs pg_upgrade on the primary's data, and empties the replicas. The status advises an adoption, not to
// give that data up, and the advice works.
func TestPostgresUpgradedByHand(t *testing.T) {
	slow(t)
	bin, err := postgres.FindBin()
	if err != nil {
		t.Skip(err)
	}
	home := postgresHome(t)
	c := &consumed{&postgresNodes{t: t}, bin, filepath.Join(home, "work")}
	c.Cluster = newClusterWith(t, localcluster.Config{Engine: engines.Postgres, Dir: filepath.Join(home, "c")})
	c.must(errors.Join(os.Mkdir(c.work, 0o700), os.Chmod(c.work, 0o777), c.StartAll()))
	c.sql(c.whole(), "CREATE TABLE t AS SELECT 4711 AS id")
	primary := c.Node(c.stopAll())
	data := filepath.Join(primary.PostgresDir(), "data")
	c.must(c.tool(t.Context(), "initdb", "-N", "-D", "new", "-U", postgres.AdminRole, "--encoding=UTF8", "--locale=C",
		"--lc-ctype=C.UTF-8", "--data-checksums", "--wal-segsize=4").Run())
	c.must(c.tool(t.Context(), "pg_upgrade", "-N", "-b", bin, "-d", data, "-D", "new", "-U", postgres.AdminRole).Run())
	for _, n := range c.Nodes() {
		c.must(os.RemoveAll(filepath.Join(n.PostgresDir(), "data")))
	}
	c.must(errors.Join(os.Rename(filepath.Join(c.work, "new"), data), c.StartAll()))
	var said string
	c.until("the advice", func() bool {
		said = cli(t, primary, "status").stdout
		return strings.Contains(said, "no other node that answers has the cluster's data") &&
			strings.Contains(said, "aiondb-ha postgres upgrade")
	})
	refusal := cli(t, primary, "failover", "--yes", "--to", primary.ID.String()).stderr
	if strings.Contains(said+refusal, "discard") || !strings.Contains(refusal, "adopt") {
		t.Errorf("the status says:\n%s\nand a failover: %s", said, refusal)
	}
	c.Shutdown(true)

	c.Cluster = newClusterWith(t, localcluster.Config{Nodes: 1, Engine: engines.Postgres, Dir: filepath.Join(home, "next"),
		Env: []string{"AIONDB_HA_PG_ADOPT=" + data}})
	c.must(c.StartAll())
	if rows := c.sql(c.whole(), "SELECT id FROM t"); len(rows) != 1 {
		t.Errorf("the new cluster has the rows %q", rows)
	}
}
