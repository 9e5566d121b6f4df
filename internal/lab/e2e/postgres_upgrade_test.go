package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PostgreSQL nodes of an earlier version are upgraded under load. In between, a primary of each version
// commits with a replica of the other version alone. Replicas stream directly only with TLS.
func TestUpgradePostgres(t *testing.T) {
	old := os.Getenv(oldEnv)
	if old == "" {
		t.Skip("needs an earlier version: make upgrade-test")
	}
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	for _, ssl := range []bool{false, true} {
		t.Run(fmt.Sprint("ssl=", ssl), func(t *testing.T) { upgradePostgres(t, old, ssl) })
	}
}

// watchSenders fails the test if a server has a WAL sender on the network without TLS, until stop is called.
func watchSenders(t *testing.T, c *localcluster.Cluster) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	for _, node := range c.Nodes() {
		watching.Go(func() {
			for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
				conn, err := node.ConnectPostgres(ctx)
				if err != nil {
					continue
				}
				rows, _ := conn.Query(ctx, `SELECT application_name FROM pg_stat_activity JOIN pg_stat_ssl USING (pid)
					WHERE backend_type = 'walsender' AND client_addr IS NOT NULL AND NOT ssl`)
				if conn.Close(); len(rows) > 0 {
					t.Errorf("node %d sends WAL in clear text to %q", node.ID, rows)
					return
				}
			}
		})
	}
	return func() { cancel(); watching.Wait() }
}

// setTLS gives all servers a certificate, or turns TLS off, as an operator would.
func setTLS(n *postgresNodes, on bool) {
	for _, node := range n.Nodes() {
		data := filepath.Join(node.PostgresDir(), "data")
		script := `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -days 1 \
			-keyout server.key -out server.crt && chown --reference=. server.* && echo 'ssl = on' >> postgresql.conf`
		if !on {
			script = "echo 'ssl = off' >> postgresql.conf"
		}
		shell := exec.Command("sh", "-c", script)
		shell.Dir = data
		if out, err := shell.CombinedOutput(); err != nil {
			n.t.Fatalf("%v: %s", err, out)
		}
		n.sql(node.ID, "SELECT pg_reload_conf()") // not every release has postgres reload
	}
}

func upgradePostgres(t *testing.T, old string, ssl bool) {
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
	// The releases that give a new database a certificate are those with direct streams.
	withOldPrimary := "release without direct streams"
	if _, err := os.Stat(filepath.Join(n.Node(first).PostgresDir(), "data", "server.crt")); err == nil {
		withOldPrimary = ""
	}
	setTLS(n, ssl)
	defer watchSenders(t, n.Cluster)()
	// streams waits until a replica uses the relay for a reason, or with TLS streams directly if that is "".
	streams := func(id protocol.NodeID, reason string) {
		t.Helper()
		if !ssl {
			reason = "ssl = off"
		}
		check(n.Wait(ctx, fmt.Sprintf("the stream of node %d (%s)", id, reason), func(all []localcluster.Status) bool {
			return slices.ContainsFunc(all, func(s localcluster.Status) bool {
				return s.NodeID == id && s.Condition != nil && (s.Condition.Stream == "direct") == (reason == "") &&
					strings.Contains(s.Condition.StreamReason, reason)
			})
		}))
	}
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
	streams(second, withOldPrimary)
	checkDryOrders(n, n.Node(second), n.Node(third))
	stop(third)                                                                  // an old primary, a new replica
	check(errors.Join(n.Switchover(ctx, first, second), load.WaitAcks(ctx, 50))) // and the other way round
	start(third, binary)
	streams(third, "")
	n.crash(second)
	start(second, old) // the way back, after a crash
	for _, id := range []protocol.NodeID{first, second} {
		stop(id)
		start(id, binary)
	}
	streams(n.whole()%3+1, "")
	check(errors.Join(load.WaitAcks(ctx, 50), load.Close()))
	data, _, err := n.DumpPrimary(ctx, 0)
	check(err)
	checkUpgrade(t, load.Acks(), data)
}
