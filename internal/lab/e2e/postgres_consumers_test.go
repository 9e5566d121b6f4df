package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// consumersEnv is the number of faults in TestPostgresConsumers. Every second one is a kill.
const consumersEnv = "AIONDB_E2E_CONSUMERS"

// consumed is a cluster with PostgreSQL's own consumers of a logical and a physical slot.
type consumed struct {
	*postgresNodes
	bin, work string
}

// pg_recvlogical and pg_receivewal run beside a writer, while the primary hands over or dies with a commit that no
// replica has. In the end, the decoded rows and a backup with the received WAL are exactly the rows of the table.
func TestPostgresConsumers(t *testing.T) {
	faults, _ := strconv.Atoi(os.Getenv(consumersEnv))
	if faults == 0 {
		t.Skip("takes minutes: make postgres-consumers")
	}
	c := startConsumed(t, os.Getenv("AIONDB_TEST_PG_BIN"))
	primary := c.whole()
	c.sql(primary, "CREATE TABLE t (id int PRIMARY KEY); SELECT pg_create_physical_replication_slot('wal', true)")
	c.sql(primary, createChanges)
	c.must(c.tool(t.Context(), "pg_basebackup", "-d", c.conninfo(), "-D", "backup", "-cfast", "-Xnone", "-N").Run())
	c.keepRunning("pg_recvlogical", "-S", "changes", "--start", "-f", "changes")
	c.keepRunning("pg_receivewal", "-S", "wal", "-D", ".")
	stopWriting := c.keepWriting()

	var longest time.Duration
	for fault := range faults {
		c.sql(primary, "SELECT pg_switch_wal()")
		if fault%4 < 2 { // otherwise the consumers may still wait for their next attempt
			c.awaitConsumers(primary)
		}
		began := time.Now()
		if fault%2 == 0 { // the node waits for the copies of the slots
			c.handOver(primary)
		} else {
			c.awaitCopies()
			longest = max(longest, time.Since(began))
			c.dieAhead(primary, -fault)
		}
		primary = c.whole()
		t.Logf("fault %d: node %d is primary after %v", fault+1, primary, time.Since(began).Round(time.Millisecond))
	}
	acknowledged := stopWriting()
	c.sql(primary, "INSERT INTO t VALUES (0)")
	last := c.sql(primary, "SELECT pg_walfile_name(pg_switch_wal())")[0]
	c.until("the consumers to have all", func() bool {
		_, err := os.Stat(filepath.Join(c.work, last))
		return err == nil && slices.Contains(c.decoded(), "0")
	})

	rows, decoded := c.sql(primary, "SELECT id FROM t"), c.decoded()
	t.Logf("%d rows, %d decoded with repetitions; the longest wait for copies before a kill: %v", len(rows), len(decoded),
		longest.Round(time.Millisecond))
	if lost := lacking(acknowledged, rows); len(lost) > 0 || len(acknowledged) < faults {
		t.Errorf("of %d acknowledged rows, these are lost: %q", len(acknowledged), lost)
	}
	for name, got := range map[string][]string{"pg_recvlogical": decoded, "pg_receivewal": c.restored(last)} {
		if missed, extra := lacking(rows, got), lacking(got, rows); len(missed)+len(extra) > 0 {
			t.Errorf("%s has missed the rows %q, and has %q, which the table lacks", name, missed, extra)
		}
	}
}

func startConsumed(t *testing.T, bin string) *consumed {
	home := postgresHome(t)
	c := &consumed{&postgresNodes{t: t}, bin, filepath.Join(home, "work")}
	c.Cluster = newClusterWith(t, localcluster.Config{Engine: engines.Postgres, Dir: filepath.Join(home, "c"),
		Env: append(slices.Clone(patient), "AIONDB_HA_PG_BIN="+bin)})
	c.must(errors.Join(os.Mkdir(c.work, 0o700), os.Chmod(c.work, 0o777), c.StartAll()))
	c.whole()
	for _, n := range c.Nodes() {
		for _, setting := range []string{"wal_level = logical", "hot_standby_feedback = on", "sync_replication_slots = on",
			"wal_keep_size = 0"} {
			c.sql(n.ID, "ALTER SYSTEM SET "+setting)
		}
	}
	c.stopAll()
	c.must(c.StartAll())
	return c
}

func (n *postgresNodes) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *postgresNodes) until(what string, condition func() bool) {
	n.t.Helper()
	n.must(n.Wait(within(n.t, postgresPatience), what, func([]localcluster.Status) bool { return condition() }))
}

// stopAll stops the nodes, and the primary last, so that it leaves its data as after a clean shutdown.
func (n *postgresNodes) stopAll() (primary protocol.NodeID) {
	n.t.Helper()
	primary = n.whole()
	for i := range protocol.NodeID(3) {
		_, err := n.Terminate((primary+i)%3+1, postgresPatience)
		n.must(err)
	}
	return primary
}

// ask returns the first column of a query.
func (n *postgresNodes) ask(id protocol.NodeID, query string) (column []string, _ error) {
	ctx, cancel := context.WithTimeout(n.t.Context(), postgresPatience)
	defer cancel()
	conn, err := n.Node(id).ConnectPostgres(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	rows, err := conn.Query(ctx, query)
	for _, row := range rows {
		column = append(column, row[0])
	}
	return column, err
}

// sql is ask for a server that may still be starting.
func (n *postgresNodes) sql(id protocol.NodeID, query string) []string {
	n.t.Helper()
	n.until("PostgreSQL on node "+id.String(), func() bool { _, err := n.ask(id, "SELECT 1"); return err == nil })
	// The guard lets that query pass on a new copy whose status still says that it refuses reads.
	var column []string
	var err error
	n.until("reads on node "+id.String(), func() bool {
		column, err = n.ask(id, query)
		return err == nil || !strings.Contains(err.Error(), "may have unconfirmed commits")
	})
	n.must(err)
	return column
}

// tool returns a program of PostgreSQL that runs as the servers' user in the working directory, and logs there.
func (c *consumed) tool(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(c.bin, name), args...)
	log, err := os.Create(filepath.Join(c.work, name+".log"))
	c.must(err)
	c.t.Cleanup(func() {
		if text, _ := os.ReadFile(log.Name()); log.Close() == nil && c.t.Failed() {
			c.t.Logf("%s:\n%s", name, text[max(0, len(text)-logTail):])
		}
	})
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.work, log, log
	cmd.SysProcAttr = c.asServerUser()
	return cmd
}

// asServerUser returns the attributes of a process that runs as the servers do.
func (n *postgresNodes) asServerUser() *syscall.SysProcAttr {
	if os.Geteuid() != 0 {
		return nil
	}
	owner, err := user.Lookup(postgres.DefaultUser)
	n.must(err)
	uid, _ := strconv.ParseUint(owner.Uid, 10, 32)
	gid, _ := strconv.ParseUint(owner.Gid, 10, 32)
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
}

func (c *consumed) conninfo() string {
	var hosts, ports []string
	for _, n := range c.Nodes() {
		hosts, ports = append(hosts, n.PostgresDir()), append(ports, strconv.Itoa(n.PostgresPort()))
	}
	return fmt.Sprintf("host=%s port=%s user=postgres dbname=postgres target_session_attrs=primary",
		strings.Join(hosts, ","), strings.Join(ports, ","))
}

// keepRunning starts a consumer once. It connects again by itself.
func (c *consumed) keepRunning(name string, args ...string) {
	cmd := c.tool(c.t.Context(), name, append(args, "-d", c.conninfo())...)
	c.must(cmd.Start())
	c.t.Cleanup(func() { _ = cmd.Wait() })
}

// keepWriting inserts rows on whichever node takes them. stop returns the acknowledged ones.
func (c *consumed) keepWriting() (stop func() []string) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var writer sync.WaitGroup
	var acknowledged []string
	writer.Go(func() {
		for id, node, tick := 1, protocol.NodeID(1), time.Tick(50*time.Millisecond); ctx.Err() == nil; id++ {
			// Most snapshots in the WAL then have an open transaction, which makes the copy of a slot harder.
			if _, err := c.ask(node, fmt.Sprintf("INSERT INTO t VALUES (%d); SELECT pg_sleep(0.04)", id)); err != nil {
				node = node%3 + 1
			} else {
				acknowledged = append(acknowledged, strconv.Itoa(id))
			}
			<-tick
		}
	})
	c.t.Cleanup(writer.Wait)
	return func() []string { cancel(); writer.Wait(); return acknowledged }
}

func (c *consumed) awaitConsumers(primary protocol.NodeID) {
	c.until("both consumers", func() bool {
		return len(c.sql(primary, "SELECT 1 FROM pg_replication_slots WHERE active AND slot_name IN ('wal', 'changes')")) == 2
	})
}

func (c *consumed) awaitCopies() {
	for _, n := range c.Nodes() {
		c.until("the slots on node "+n.ID.String(), func() bool {
			return len(c.sql(n.ID, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'wal' OR slot_name = 'changes' "+
				"AND NOT temporary AND invalidation_reason IS NULL AND (synced OR NOT pg_is_in_recovery())")) == 2
		})
	}
}

// dieAhead kills the primary after it has committed a row without its replicas, and starts it again.
func (c *consumed) dieAhead(primary protocol.NodeID, row int) {
	// A consumer that did not wait for the quorum would get the row during the pause.
	c.dieAfter(primary, fmt.Sprintf("BEGIN; SET LOCAL synchronous_commit = local; INSERT INTO t VALUES (%d); COMMIT; "+
		"SELECT pg_sleep(0.3)", row))
}

// dieAfter stops the primary's WAL senders, runs a statement, kills the primary, and starts it again.
func (c *consumed) dieAfter(primary protocol.NodeID, statement string) {
	epoch, err := c.WaitPrimary(within(c.t, postgresPatience), 0)
	c.must(err)
	for _, pid := range c.sql(primary, "SELECT pid FROM pg_stat_replication WHERE application_name LIKE 'aiondb_ha_%'") {
		n, _ := strconv.Atoi(pid)
		_ = syscall.Kill(n, syscall.SIGSTOP) // it may have ended
	}
	c.sql(primary, statement)
	c.crash(primary)
	_, err = c.WaitPrimary(within(c.t, postgresPatience), epoch.Epoch)
	c.must(errors.Join(err, c.Start(primary)))
}

var decodedRow = regexp.MustCompile(`INSERT: id\[integer\]:(-?\d+)\n`)

func (c *consumed) decoded() (ids []string) {
	text, _ := os.ReadFile(filepath.Join(c.work, "changes")) // it may not exist yet
	for _, found := range decodedRow.FindAllSubmatch(text, -1) {
		ids = append(ids, string(found[1]))
	}
	return ids
}

// restored returns the rows of the backup after it has replayed the received WAL, whose last file is named.
func (c *consumed) restored(last string) []string {
	timeline, _ := strconv.ParseUint(last[:8], 16, 32)
	c.must(os.WriteFile(filepath.Join(c.work, "backup", "recovery.signal"), nil, 0o600))
	server := c.tool(c.t.Context(), "postgres", "-D", "backup", "-h", "", "-k", c.work, "-p", "1", "-c", "hot_standby=off",
		"-c", "restore_command=cp ../%f %p", "-c", fmt.Sprint("recovery_target_timeline=", timeline))
	c.must(server.Start())
	defer func() { _ = errors.Join(server.Process.Signal(syscall.SIGQUIT), server.Wait()) }()
	var conn *pgwire.Conn
	c.until("the end of the restore", func() bool {
		conn, _ = pgwire.Connect(c.t.Context(), c.work, 1, postgres.AdminRole, "postgres")
		return conn != nil
	})
	defer conn.Close()
	return slices.Concat(c.query(conn, "SELECT id FROM t")...)
}

// lacking returns the elements of want that are not in got.
func lacking(want, got []string) []string {
	got = slices.Sorted(slices.Values(got))
	return slices.DeleteFunc(slices.Clone(want), func(s string) bool { _, has := slices.BinarySearch(got, s); return has })
}
