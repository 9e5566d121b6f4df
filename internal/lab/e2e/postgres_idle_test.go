package e2e

import (
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// While nobody writes, a replica without a stream has all WAL. The primary must not shut down for it, because the
// record of the shutdown would never arrive.
func TestPostgresServesOnForATargetWithoutAStream(t *testing.T) {
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := within(t, postgresPatience)
	n := &postgresNodes{t: t, Cluster: newClusterWith(t, localcluster.Config{Binary: binary, Engine: engines.Postgres,
		Dir: filepath.Join(postgresHome(t), "c"), Env: patient})}
	check(n.StartAll())
	first := n.whole()
	target := first%3 + 1
	session, err := n.Node(first).ConnectPostgres(ctx)
	check(err)
	defer session.Close()

	pids := map[string]int{}
	check(n.Wait(ctx, "a stream", func([]localcluster.Status) bool {
		conn, err := n.Node(target).ConnectPostgres(ctx)
		if err != nil {
			return false
		}
		defer conn.Close()
		rows, _ := conn.Query(ctx, `SELECT backend_type, pid FROM pg_stat_activity
			WHERE backend_type IN ('startup', 'walreceiver')`)
		for _, row := range rows {
			pids[row[0]], _ = strconv.Atoi(row[1])
		}
		return len(rows) == 2
	}))
	n.whole()
	check(syscall.Kill(pids["startup"], syscall.SIGSTOP)) // it would ask for the next receiver
	check(syscall.Kill(pids["walreceiver"], syscall.SIGTERM))
	refused := n.Switchover(ctx, first, target)
	_ = syscall.Kill(pids["startup"], syscall.SIGCONT) // the node may have restarted its server
	if refused == nil {
		return // the node has brought the stream back in time
	}
	if _, err := session.Query(ctx, "SELECT 1"); err != nil {
		t.Fatalf("a session has ended for a switchover that failed (%v): %v", refused, err)
	}
	n.whole()
	check(n.Switchover(ctx, first, target))
}
