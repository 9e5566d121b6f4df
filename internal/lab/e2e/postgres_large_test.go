package e2e

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// postgresSizeEnv is the size of the database in TestPostgresLongRecovery, in GB.
const postgresSizeEnv = "AIONDB_E2E_POSTGRES_GB"

// connect returns a connection to the server of a node.
func (n *postgresNodes) connect(id protocol.NodeID) *pgwire.Conn {
	n.t.Helper()
	node, ctx := n.Node(id), within(n.t, postgresPatience)
	conn, err := pgwire.Connect(ctx, node.PostgresDir(), node.PostgresPort(), "postgres", "postgres")
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (n *postgresNodes) query(conn *pgwire.Conn, query string) [][]string {
	n.t.Helper()
	rows, err := conn.Query(within(n.t, postgresRecovery), query)
	if err != nil {
		n.t.Fatalf("%s: %v", query, err)
	}
	return rows
}

// The replicas cannot replay WAL, because queries of two minutes use a table that the primary has
// dropped. They take over as quickly as without.
func TestPostgresLongQueries(t *testing.T) {
	slow(t)
	const bound = 1500 * time.Millisecond
	n := startPostgres(t, defaultTiming)
	primary := n.whole()
	conn := n.connect(primary)
	n.query(conn, "CREATE TABLE used (id int)")
	var replicas []protocol.NodeID
	for _, node := range n.Nodes() {
		if node.ID != primary {
			replicas = append(replicas, node.ID)
		}
	}
	for _, id := range replicas {
		replica := n.connect(id)
		await(t, "the table is on the replica", func() bool {
			_, err := replica.Query(t.Context(), "BEGIN; SELECT * FROM used")
			if err != nil {
				_, _ = replica.Query(t.Context(), "ROLLBACK")
			}
			return err == nil
		})
		go func() { _, _ = replica.Query(t.Context(), "SELECT pg_sleep(120)") }()
	}
	n.query(conn, "DROP TABLE used")
	for _, id := range replicas {
		watcher := n.connect(id)
		await(t, "the replay waits for the query", func() bool {
			rows := n.query(watcher, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'startup' AND "+
				"wait_event_type = 'Lock'")
			return rows[0][0] == "1"
		})
	}
	if gap := n.interrupt((*postgresNodes).crash); gap > bound {
		misbehaved(t, "long queries on the replicas delay a failover", "%v", gap)
	} else {
		t.Logf("no acknowledged write for %v", gap)
	}
}

const (
	// postgresRecovery limits the recovery of a large database.
	postgresRecovery = 20 * time.Minute
	// postgresBatch is the number of rows of 1 KB in each transaction.
	postgresBatch = 200_000
)

// No server writes checkpoints, so each must replay all WAL after a crash. First the primary dies, and then
// all nodes at once. The cluster continues with all data, and no node copies it anew.
func TestPostgresLongRecovery(t *testing.T) {
	size, err := strconv.Atoi(os.Getenv(postgresSizeEnv))
	if err != nil || size < 1 {
		t.Skip("takes minutes and 40 GB of disk space: make postgres-large")
	}
	n := startPostgres(t, defaultTiming)
	conn := n.connect(n.whole())
	n.query(conn, "CREATE TABLE large (id bigint PRIMARY KEY, value text)")
	rows := 0
	fill := func(until int) {
		status, err := n.WaitWhole(within(t, postgresRecovery))
		if err != nil {
			t.Fatal(err)
		}
		conn := n.connect(status.NodeID)
		n.query(conn, "ALTER SYSTEM SET max_wal_size = '1TB'")
		n.query(conn, "ALTER SYSTEM SET checkpoint_timeout = '1d'")
		n.query(conn, "SELECT pg_reload_conf()")
		for ; rows < until; rows += postgresBatch {
			n.query(conn, fmt.Sprintf("INSERT INTO large SELECT id, repeat(md5(id::text), 30) FROM generate_series(%d, %d) id",
				rows+1, rows+postgresBatch))
		}
		t.Logf("the database has %s, and %s of WAL since the last checkpoint", n.query(conn,
			"SELECT pg_size_pretty(pg_database_size('postgres'))")[0][0], n.query(conn,
			"SELECT pg_size_pretty(pg_current_wal_lsn() - redo_lsn) FROM pg_control_checkpoint()")[0][0])
	}
	const perGB = 1_000_000 // rows
	fill(size * perGB / 5)
	t.Logf("after kill -9 of the primary: no acknowledged write for %v", n.interrupt((*postgresNodes).crash))

	fill(size * perGB)
	epoch := n.load.Epoch()
	for _, node := range n.Nodes() {
		n.crash(node.ID)
	}
	if err := n.StartAll(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.load.WaitEpoch(within(t, postgresRecovery), epoch); err != nil {
		t.Fatal(err)
	}
	gap, _, _ := localcluster.Interruption(n.load.Acks(), epoch)
	t.Logf("after kill -9 of all nodes: no acknowledged write for %v, %d epochs", gap, n.load.Epoch()-epoch)
	status, err := n.WaitWhole(within(t, postgresRecovery))
	if err != nil {
		t.Fatal(err)
	}
	if got := n.query(n.connect(status.NodeID), "SELECT count(*) FROM large")[0][0]; got != strconv.Itoa(rows) {
		t.Errorf("%s of %d rows are left", got, rows)
	}
	for _, node := range n.Nodes() {
		log, err := os.ReadFile(node.LogPath)
		if err != nil {
			t.Fatal(err)
		}
		if copies := strings.Count(string(log), "copied the data of the primary"); copies > 1 {
			t.Errorf("node %d has copied the database %d times", node.ID, copies)
		}
	}
	if err := n.load.Close(); err != nil {
		t.Fatal(err)
	}
	data, _, err := n.DumpPrimary(within(t, postgresPatience), 0)
	if err != nil {
		t.Fatal(err)
	}
	if lost := localcluster.LostWrites(n.load.Acks(), data, nil); len(lost) > 0 {
		t.Errorf("%d acknowledged rows are lost, the first: %+v", len(lost), lost[0])
	}
}
