package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// nextBinEnv names the programs of a later major version than that of the other tests.
const nextBinEnv = "AIONDB_TEST_PG_NEXT"

// fromBinEnv names the programs from which an upgrade starts, in place of the installed ones.
const fromBinEnv = "AIONDB_TEST_PG_FROM"

var (
	majorSizes = flag.String("major-mb", "", "two sizes of the database for TestMajorPause, in MB, such as 1000,5000")
	majorKills = flag.Bool("major-kills", false, "run TestMajorKills")
)

// beyondCI skips a test unless one of those flags is given.
func beyondCI(t *testing.T) {
	if *majorSizes == "" && !*majorKills {
		t.Skip("takes a minute: make postgres-major")
	}
}

// gateScript stands in for a program of the new version. It waits while its command line matches the pattern in a file.
const gateScript = `#!/bin/sh
while case "${0##*/} $*" in $(cat %[1]s/pattern)) true ;; *) false ;; esac; do : >%[1]s/reached; sleep 0.02; done
exec %[2]s "$@"
`

// The command lines at which an upgrade can be held.
const (
	inRehearsal   = "pg_restore*--no-tablespaces*"
	afterTheStop  = "pg_upgrade*--no-sync*"
	oldServerRuns = "pg_dumpall*--host*"
	newServerRuns = "pg_restore*--verbose*"
	afterLinks    = "pg_resetwal?-o*"
)

// majorCluster is a cluster with a tablespace, an extension and an archive, and a client that writes through the proxy.
type majorCluster struct {
	*proxied
	home, newBin string
	old, next    int // the major versions
}

func majorOf(t *testing.T, bin string) int {
	out, err := exec.Command(bin+"/postgres", "--version").Output()
	found := regexp.MustCompile(`\) (\d+)`).FindSubmatch(out)
	if found == nil {
		t.Fatalf("%s/postgres --version: %s, %v", bin, out, err)
	}
	major, _ := strconv.Atoi(string(found[1]))
	return major
}

func startMajor(t *testing.T, megabytes int, settings ...string) *majorCluster {
	return prepareMajor(t, localcluster.Config{}, megabytes, settings...).withClients()
}

// prepareMajor returns the cluster without clients. Each spare machine has a replica without a vote.
func prepareMajor(t *testing.T, cfg localcluster.Config, megabytes int, settings ...string) *majorCluster {
	installed, _ := postgres.FindBin()
	installed, later := cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), os.Getenv(fromBinEnv), installed), os.Getenv(nextBinEnv)
	if installed == "" || later == "" || majorOf(t, installed) >= majorOf(t, later) {
		t.Skip("needs two major versions of PostgreSQL: make postgres-major")
	}
	m := &majorCluster{home: postgresHome(t), old: majorOf(t, installed), next: majorOf(t, later)}
	m.proxied = &proxied{postgresNodes: &postgresNodes{t: t},
		bin: guardedLinks(t, fmt.Sprint(m.home, "/", m.old), installed)}
	m.newBin = guardedLinks(t, fmt.Sprint(m.home, "/", m.next), later)
	for _, name := range []string{"gate", "archive"} {
		m.must(errors.Join(os.Mkdir(m.home+"/"+name, 0), os.Chmod(m.home+"/"+name, 0o777)))
	}
	m.release()
	for _, name := range []string{"pg_upgrade", "pg_dumpall", "pg_restore", "pg_resetwal"} {
		script := fmt.Sprintf(gateScript, m.home+"/gate", filepath.Join(later, name))
		m.must(errors.Join(os.Remove(m.newBin+"/"+name), os.WriteFile(m.newBin+"/"+name, []byte(script), 0o755)))
	}
	cfg.Engine, cfg.Dir, cfg.OwnSessions = engines.Postgres, filepath.Join(m.home, "c"), true
	cfg.Env = append(slices.Clone(patient), "AIONDB_HA_PG_BIN="+m.bin)
	m.Cluster = newClusterWith(t, cfg)
	m.must(m.StartAll())
	for range cfg.Spares {
		m.whole()
		n, err := m.Join()
		m.must(err)
		m.until("the replica joins", func() bool { return cli(t, m.Node(1), "node", "add", "--replica", n.Addr).code == 0 })
	}
	m.sql(`create role app login password 'secret'`)
	m.sql(`create database app owner app`)
	for _, setting := range append(settings, "archive_mode=on") {
		m.command(0, "postgres", "set", setting)
	}
	m.command(0, "postgres", "set", fmt.Sprintf("archive_command=cmp -s %%p %[1]s/%%f || { test ! -e %[1]s/%%f && "+
		"cp %%p %[1]s/%%f.tmp && mv %[1]s/%%f.tmp %[1]s/%%f; }", m.home+"/archive"))
	m.addTablespace()
	m.inApp(m.whole(), `create extension amcheck; create extension pg_trgm; set role app;
		create table written (client text, n int); create index on written (n) tablespace space;
		create table spaced tablespace space as select g id, md5(g::text) t from generate_series(1, 2000) g;
		create index on spaced using gin (t gin_trgm_ops); select lo_from_bytea(4242, 'large');
		create unlogged table loose as select 1 id; create table bulk (id int primary key, t text)`)
	const rowsInMB, batch = 900, 50
	for at := 0; at < megabytes; at += batch {
		m.inApp(m.whole(), fmt.Sprintf("insert into bulk select g, repeat(md5(g::text), 31) from generate_series(%d, %d) g",
			at*rowsInMB+1, min(at+batch, megabytes)*rowsInMB))
		m.inApp(m.whole(), "vacuum bulk") // or the first read would write all pages again
	}
	return m
}

// withClients starts the proxy, an idle session and a writer, which end with the present test.
func (m *majorCluster) withClients() *majorCluster {
	t := m.t
	m.address = startProxy(t, m.Cluster, "--wait", "2m")
	conn, err := pgx.Connect(within(t, time.Minute), m.connString("pgx", true))
	m.must(err)
	t.Cleanup(func() { conn.PgConn().Conn().Close() })
	_, err = conn.Exec(t.Context(), "set app.tenant = 'a'")
	m.must(err)
	m.idle, m.writers = []*pgx.Conn{conn}, []*rowWriter{startPgxWriter(t, t.Name(), m.connString("pgx", true))}
	m.awaitWrites()
	return m
}

// addTablespace gives each node its own place for a tablespace, as if it had its own machine, and the last node a
// linked pg_wal.
func (m *majorCluster) addTablespace() {
	conn := m.connect(m.whole())
	m.query(conn, "set allow_in_place_tablespaces = on")
	m.query(conn, "create tablespace space owner app location ''")
	link := "pg_tblspc/" + m.query(conn, "select oid from pg_tablespace where spcname = 'space'")[0][0]
	nodes := m.DataNodes()
	for _, n := range nodes {
		m.until("each node has the tablespace and the settings", func() bool {
			found, _ := filepath.Glob(filepath.Join(n.PostgresDir(), "data", link, "PG_*"))
			set, _ := m.ask(n.ID, "select 1 from pg_file_settings where name = 'archive_command'")
			return len(found) > 0 && len(set) > 0
		})
		m.sqlOn(n.ID, "alter system set allow_in_place_tablespaces = on") // the primary restarts when it hands over
	}
	m.stop()
	move := func(n localcluster.Node, name, place string) {
		path := filepath.Join(n.PostgresDir(), "data", name)
		m.must(errors.Join(os.Rename(path, place), os.Symlink(place, path)))
	}
	for _, n := range nodes {
		move(n, link, fmt.Sprint(m.home, "/space", n.ID))
	}
	move(nodes[len(nodes)-1], "pg_wal", m.home+"/wal")
	m.must(m.StartAll())
}

// stop ends all nodes, and the primary last, so that nobody takes over.
func (m *majorCluster) stop() {
	primary, count := m.whole(), protocol.NodeID(len(m.Nodes()))
	for i := range count {
		_, err := m.Terminate((primary+i)%count+1, time.Minute)
		m.must(err)
	}
}

// keep copies the files of all nodes and the archive. The function that it returns starts the cluster anew from them.
func (m *majorCluster) keep() (restore func()) {
	m.stop()
	kept := postgresHome(m.t)
	paths, _ := filepath.Glob(m.home + "/space*")
	paths = append(paths, m.home+"/wal", m.home+"/archive")
	for _, n := range m.Nodes() {
		paths = append(paths, n.DataDir)
	}
	clone := func(from, to string) {
		if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
			m.t.Fatalf("cp: %v: %s", err, out)
		}
	}
	for _, path := range paths {
		clone(path, kept)
	}
	return func() {
		for _, n := range m.Nodes() {
			if m.Running(n.ID) {
				m.must(m.Kill(n.ID))
			}
		}
		m.until("the servers end", func() bool {
			running, _ := filepath.Glob(m.Dir() + "/*/postgres/data/postmaster.pid")
			return len(running) == 0
		})
		for _, path := range paths {
			m.must(os.RemoveAll(path))
			clone(filepath.Join(kept, filepath.Base(path)), path)
		}
		m.must(m.StartAll())
		m.whole()
	}
}

func (m *majorCluster) inApp(id protocol.NodeID, query string) [][]string {
	m.t.Helper()
	n := m.Node(id)
	conn, err := pgwire.Connect(within(m.t, time.Minute), n.PostgresDir(), n.PostgresPort(), "postgres", "app")
	m.must(err)
	defer conn.Close()
	return m.query(conn, query)
}

// command runs the program against the cluster, and fails the test unless it ends with a status.
func (m *majorCluster) command(status int, args ...string) result {
	m.t.Helper()
	r := cli(m.t, m.Node(m.whole()), args...)
	if r.code != status {
		m.t.Fatalf("%v: status %d, want %d:\n%s%s", args, r.code, status, r.stderr, r.stdout)
	}
	return r
}

func (m *majorCluster) awaitWrites() {
	m.t.Helper()
	before := m.writers[0].progress()
	m.until("the client writes", func() bool { return m.writers[0].progress() > before+10 })
}

// until waits for a condition that may take a copy of the data.
func (m *majorCluster) until(what string, holds func() bool) {
	m.t.Helper()
	for tick, limit := time.Tick(10*time.Millisecond), time.After(postgresPatience); !holds(); {
		select {
		case <-tick:
		case <-limit:
			m.t.Fatalf("never true: %s; the upgrade is %+v", what, m.progress())
		}
	}
}

// progress returns the last upgrade as the first node that answers knows it.
func (m *majorCluster) progress() (u api.Upgrade) {
	for _, n := range m.Nodes() {
		if m.Running(n.ID) {
			if u, err := m.API(n.ID).Upgrade(m.t.Context()); err == nil {
				return u
			}
		}
	}
	return u
}

// begin orders the upgrade, and returns when it has got to a command line, if one is given.
func (m *majorCluster) begin(at string) api.Upgrade {
	m.t.Helper()
	m.must(errors.Join(os.RemoveAll(m.home+"/gate/reached"), os.WriteFile(m.home+"/gate/pattern", []byte(at), 0o644)))
	u, err := m.API(m.whole()).BeginUpgrade(m.t.Context(), api.BeginUpgrade{Version: m.next})
	m.must(err)
	m.until("the upgrade gets to "+at, func() bool {
		if now := m.progress(); now.ID == u.ID && now.Phase == api.UpgradeWentBack {
			m.t.Fatalf("the upgrade has gone back: %s", now.Failure)
		}
		_, err := os.Stat(m.home + "/gate/reached")
		return at == "" || err == nil
	})
	return u
}

func (m *majorCluster) release() { m.must(os.WriteFile(m.home+"/gate/pattern", nil, 0o644)) }

// finished waits until all nodes have finished an upgrade, and returns the version that the cluster has then.
func (m *majorCluster) finished(id uint64) int {
	m.t.Helper()
	var u api.Upgrade
	m.until("all nodes finish", func() bool {
		u = m.progress()
		return u.ID == id &&
			!slices.ContainsFunc(u.Nodes, func(n api.UpgradeNode) bool { return n.Stage != api.StageFinished })
	})
	if m.t.Logf("the upgrade is %s %s", u.Phase, u.Failure); u.Phase == api.UpgradeDone {
		return m.next
	}
	return m.old
}

// contents sums up the rows that were there before the client began.
const contents = `select (select count(*) || ' ' || coalesce(sum(id), 0) from bulk),
	(select md5(string_agg(t, '' order by id)) from spaced), (select count(*) from spaced where t like '%abc%'),
	lo_get(4242)`

func (m *majorCluster) awaitReplay(id protocol.NodeID, end string) {
	m.t.Helper()
	m.until(fmt.Sprint("node ", id, " replays all"), func() bool {
		conn, err := m.Node(id).ConnectPostgres(m.t.Context())
		if err != nil {
			return false
		}
		defer conn.Close()
		rows, _ := conn.Query(m.t.Context(), "select where not pg_is_in_recovery() or pg_last_wal_replay_lsn() >= '"+end+"'")
		return len(rows) > 0
	})
}

// settle waits until the replicas, the archive and the kernel have written what the loading has left to them. That
// backlog grows with the tables, and would share the one disk with the upgrade.
func (m *majorCluster) settle() {
	m.t.Helper()
	m.sql("checkpoint")
	end := m.sql("select pg_current_wal_flush_lsn()")[0][0]
	for _, n := range m.DataNodes() {
		m.awaitReplay(n.ID, end)
		m.inApp(n.ID, "checkpoint")
	}
	m.until("the archive has all WAL", func() bool {
		return len(m.sql("select name from pg_ls_archive_statusdir() where name like '%.ready'")) == 0
	})
	syscall.Sync()
}

// verify stops the client, and checks that every node runs a version, with all rows and intact indexes.
func (m *majorCluster) verify(version int, want [][]string) {
	m.t.Helper()
	m.awaitWrites()
	w := m.writers[0]
	w.stop()
	var acked []string
	for n, outcome := range w.outcomes {
		if outcome == "ok" {
			acked = append(acked, strconv.Itoa(n))
		}
	}
	bin := map[int]string{m.old: m.bin, m.next: m.newBin}[version]
	end := m.sql("select pg_current_wal_flush_lsn()")[0][0]
	for _, n := range m.DataNodes() {
		m.awaitReplay(n.ID, end)
		state := m.inApp(n.ID, `select current_setting('server_version_num')::int / 10000, current_setting('archive_mode'),
			current_setting('ssl'), current_setting('aiondb_guard.lease_file') <> '', count(*)
			from (select unnest('{`+strings.Join(acked, ",")+`}'::int[])
			except select n from written where client = '`+w.name+`') lost`)
		if got, want := strings.Join(state[0], " "), fmt.Sprint(version, " on on t 0"); got != want {
			m.t.Errorf("node %d has the version, archive, TLS, guard and lost rows %q, want %q", n.ID, got, want)
		}
		if got := m.inApp(n.ID, contents); !slices.Equal(got[0], want[0]) {
			m.t.Errorf("node %d has the contents %q, want %q", n.ID, got, want)
		}
		if out, err := exec.Command(bin+"/pg_amcheck", "-h", n.PostgresDir(), "-p", strconv.Itoa(n.PostgresPort()),
			"-U", "postgres", "--heapallindexed", "--exclude-relation=*loose*", "app").CombinedOutput(); err != nil {
			m.t.Errorf("pg_amcheck on node %d: %v: %s", n.ID, err, out)
		}
		left, _ := filepath.Glob(fmt.Sprintf("%s/space%d/PG_%d_*", m.home, n.ID, m.old+m.next-version))
		if staged, _ := filepath.Glob(n.PostgresDir() + "/data.next"); len(left)+len(staged) > 0 {
			m.t.Errorf("node %d still has %v", n.ID, append(left, staged...))
		}
	}
}

func (m *majorCluster) logged(id protocol.NodeID, text string) int {
	log, err := os.ReadFile(m.Node(id).LogPath)
	m.must(err)
	return strings.Count(string(log), text)
}

// upgrade runs the command, checks that it disturbs no session and copies no node, and returns the client's pause.
func (m *majorCluster) upgrade() (time.Duration, result) {
	m.t.Helper()
	copied := func() (count int) {
		for _, n := range m.Nodes() {
			count += m.logged(n.ID, "copied the data of the primary")
		}
		return count
	}
	copies := copied()
	m.awaitWrites()
	m.writers[0].takePause()
	r := m.command(0, "postgres", "upgrade", strconv.Itoa(m.next))
	m.awaitWrites()
	if failures := m.writers[0].failures(); len(failures) > 0 {
		m.t.Errorf("the client has seen %d errors, such as %s", len(failures), failures[0])
	}
	var tenant string
	if err := m.idle[0].QueryRow(within(m.t, time.Minute), "show app.tenant").Scan(&tenant); tenant != "a" {
		m.t.Errorf("the idle session has the tenant %q: %v", tenant, err)
	}
	if copied() > copies || strings.Contains(r.stdout, "copies") {
		m.t.Errorf("a node has copied the data:\n%s", r.stdout)
	}
	pause := m.writers[0].takePause()
	m.t.Logf("the client has waited for %v:\n%s%s", pause.Round(time.Millisecond), r.stderr, r.stdout)
	return pause, r
}

// A rehearsal finds what would fail, a cancel brings the old version back, and the upgrade then keeps rows, settings,
// certificates and sessions. The new version fails over, rewinds, restarts and archives.
func TestMajorVersion(t *testing.T) {
	beyondCI(t)
	m := startMajor(t, 2)
	want, version := m.inApp(m.whole(), contents), strconv.Itoa(m.next)
	key := filepath.Join(m.Node(2).PostgresDir(), "data", "operator.key")
	m.must(os.WriteFile(key, []byte("of this machine"), 0o644))

	// pg_upgrade --check passes with this view, but version 17 has removed its column.
	if m.old == 15 && m.next >= 17 {
		m.inApp(m.whole(), "create view outdated as select checkpoints_timed from pg_stat_bgwriter")
		before, err := m.WaitWhole(within(t, postgresPatience))
		m.must(err)
		if r := m.command(1, "postgres", "upgrade", version); !strings.Contains(r.stderr, "checkpoints_timed") {
			t.Errorf("the rehearsal does not name the column:\n%s", r.stderr)
		}
		if after, _ := m.WaitWhole(within(t, postgresPatience)); after.Epoch != before.Epoch {
			t.Errorf("the rehearsal has changed the epoch from %d to %d", before.Epoch, after.Epoch)
		}
		m.inApp(m.whole(), "drop view outdated")
	}

	u := m.begin(afterLinks)
	if r := cli(t, m.Node(u.Source%3+1), "postgres", "upgrade", "--cancel"); r.code != 0 {
		t.Fatalf("the cancel has failed: %s", r.stderr)
	}
	if m.release(); m.finished(u.ID) != m.old {
		t.Fatal("the upgrade has not gone back")
	}
	m.awaitWrites()

	_, r := m.upgrade()
	for _, topic := range []string{"no return", "vacuumdb", "amcheck", "base backup", "loose", "rm -r", "pg_bin"} {
		if !strings.Contains(r.stderr+r.stdout, topic) {
			t.Errorf("the command says nothing of %q", topic)
		}
	}
	if advice := regexp.MustCompile(`run (\S+vacuumdb .*) \(node`).FindStringSubmatch(r.stdout); advice != nil {
		if out, err := exec.Command("sh", "-c", advice[1]).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", advice[1], err, out)
		}
	}
	var again api.Upgrade
	m.must(json.Unmarshal([]byte(m.command(0, "postgres", "upgrade", version, "--json").stdout), &again))
	if again.ID != u.ID+1 || !strings.Contains(m.command(1, "postgres", "upgrade", "--cancel").stderr, "no return") {
		t.Errorf("after the upgrade, the command finds %+v, or can cancel it", again)
	}
	if text, err := os.ReadFile(key); string(text) != "of this machine" {
		t.Errorf("the key of node 2 is %q: %v", text, err)
	}

	primary := m.whole()
	m.crash(primary) // its settings still name the old programs
	m.awaitWrites()
	m.must(m.Start(primary))
	last := m.sql("select pg_walfile_name(pg_switch_wal())")[0][0]
	m.until("the new version archives", func() bool { _, err := os.Stat(m.home + "/archive/" + last); return err == nil })
	m.verify(m.next, want)
	if failed := m.sql("select failed_count from pg_stat_archiver")[0][0]; failed != "0" {
		t.Errorf("the archive has refused %s files", failed)
	}
}

// A minor release can store what an older release of the next major version rejects: 15.20 adds an option to each
// column, and 18.6 does not know it. pg_upgrade --check passes.
func TestMajorTargetOlderThanSource(t *testing.T) {
	slow(t)
	m := startMajor(t, 1)
	m.inApp(m.whole(), "update pg_attribute set attoptions = '{newer_option=1}' "+
		"where attrelid = 'bulk'::regclass and attname = 't'")
	before, err := m.WaitWhole(within(t, postgresPatience))
	m.must(err)
	r := m.command(1, "postgres", "upgrade", strconv.Itoa(m.next))
	for _, want := range []string{"newer_option", fmt.Sprint("latest minor release of version ", m.next)} {
		if !strings.Contains(r.stderr, want) {
			t.Errorf("the refusal lacks %q:\n%s", want, r.stderr)
		}
	}
	if after, _ := m.WaitWhole(within(t, postgresPatience)); after.Epoch != before.Epoch {
		t.Errorf("the refusal has changed the epoch from %d to %d", before.Epoch, after.Epoch)
	}
	m.awaitWrites()
}

// A replica that has all WAL, but has not replayed it, gets a copy. pg_amcheck would not notice its missing rows.
func TestMajorStaleReplica(t *testing.T) {
	slow(t)
	m := startMajor(t, 1)
	late := m.whole()%3 + 1
	m.sqlOn(late, "alter system set recovery_min_apply_delay = '1h'")
	m.sqlOn(late, "select pg_reload_conf()")
	m.inApp(m.whole(), "insert into bulk values (0, 'that replica lacks this row')")
	want := m.inApp(m.whole(), contents)
	if m.finished(m.begin("").ID) != m.next {
		t.Fatal("the upgrade has gone back")
	}
	aside, _ := filepath.Glob(m.Node(late).PostgresDir() + "/data.discarded-*/global/pg_control")
	if m.logged(late, "linked the data") > 0 || len(aside) != 1 {
		t.Errorf("the stale replica was linked, or has not kept its data: %v", aside)
	}
	m.until("the replica has its copy", func() bool {
		conn, err := m.Node(late).ConnectPostgres(t.Context())
		if err != nil {
			return false
		}
		defer conn.Close()
		_, unset := conn.Query(t.Context(), "alter system reset recovery_min_apply_delay")
		_, err = conn.Query(t.Context(), "select pg_reload_conf()")
		return unset == nil && err == nil
	})
	m.verify(m.next, want)
}

// The command names each slot. From version 17 on, the consumer of a failover slot misses nothing, although clients
// write until the stop, and the command names the indexes that depend on the builtin locale provider.
func TestMajorSlots(t *testing.T) {
	beyondCI(t)
	settings, failover := []string{"wal_level=logical"}, ""
	if old := os.Getenv("AIONDB_TEST_PG_BIN"); old != "" && majorOf(t, old) >= 17 {
		settings, failover = append(settings, "hot_standby_feedback=on", "sync_replication_slots=on"), ", failover => true"
	}
	m := prepareMajor(t, localcluster.Config{}, 1, settings...)
	want, named := m.inApp(m.whole(), contents), []string{": backup", ": changes"}
	m.inApp(m.whole(), "create index lowered on spaced (lower(t))")
	m.sql("select pg_create_physical_replication_slot('backup', true)")
	m.inApp(m.whole(), "select pg_create_logical_replication_slot('changes', 'test_decoding'"+failover+")")
	var hosts, ports []string
	for _, n := range m.Nodes() {
		hosts, ports = append(hosts, n.PostgresDir()), append(ports, strconv.Itoa(n.PostgresPort()))
	}
	consumer := exec.CommandContext(t.Context(), m.newBin+"/pg_recvlogical", "-S", "changes", "--start",
		"-f", m.home+"/changes", "-d", "user=postgres dbname=app target_session_attrs=primary host="+
			strings.Join(hosts, ",")+" port="+strings.Join(ports, ","))
	m.must(consumer.Start())
	t.Cleanup(func() { _ = consumer.Wait() })
	if m.old == 17 {
		named = append(named, `"public.lowered" in "app"`, `"public.spaced_t_idx" in "app"`)
	}
	direct := startPgxWriter(t, "direct", m.connString("pgx", false)) // the proxy holds its clients before the stop
	_, r := m.withClients().upgrade()
	direct.stop()
	for _, name := range named {
		if !strings.Contains(r.stdout, name) {
			t.Errorf("the command does not name %s", name)
		}
	}
	if m.old >= 17 {
		m.handOver(m.whole())
	}
	if m.verify(m.next, want); m.old < 17 {
		return
	}
	rows := m.inApp(m.whole(), "select quote_literal(client) || ' n[integer]:' || n from written")
	m.until("the consumer has each row", func() bool {
		text, _ := os.ReadFile(m.home + "/changes")
		got := map[string]bool{}
		for _, found := range regexp.MustCompile(`client\[text]:(.*)\n`).FindAllSubmatch(text, -1) {
			got[string(found[1])] = true
		}
		return !slices.ContainsFunc(rows, func(row []string) bool { return !got[row[0]] })
	})
}

// Other checksums end the rehearsal, and a file that has gone since then ends the conversion. The upgrade names all
// slots, and its advice removes no file of the operator.
func TestMajorOwnFiles(t *testing.T) {
	beyondCI(t)
	m := startMajor(t, 1)
	want, replica := m.inApp(m.whole(), contents), m.whole()%3+1
	in := func(id protocol.NodeID, name string) string { return m.Node(id).PostgresDir() + "/data/" + name }
	checksums := func(how string) {
		_, err := m.Terminate(replica, time.Minute)
		m.must(errors.Join(err, exec.Command(m.bin+"/pg_checksums", how, "-N", in(replica, "")).Run(), m.Start(replica)))
		m.awaitReplay(replica, "0/0")
	}
	checksums("--disable")
	r := m.command(1, "postgres", "upgrade", strconv.Itoa(m.next), "--check")
	if !strings.Contains(r.stderr, "page checksum") {
		t.Errorf("the rehearsal says: %s", r.stderr)
	}
	m.finished(m.progress().ID)
	checksums("--enable")

	own := map[string]string{"postgresql.conf": "include_dir 'pg_conf'", "pg_conf/a.conf": "include_dir 'empty'",
		"pg_conf/empty/README": "", "pg_conf/staff": "alice", "pg_hba.conf": "host all @pg_conf/staff ::1/128 reject",
		"postmaster.log": "", "global/notes": ""}
	for _, n := range m.Nodes() {
		m.must(os.MkdirAll(in(n.ID, "pg_conf/empty"), 0o755))
		for name, line := range own {
			before, _ := os.ReadFile(in(n.ID, name))
			m.must(os.WriteFile(in(n.ID, name), fmt.Appendln(before, line), 0o644))
		}
	}
	u := m.begin(afterTheStop)
	staff := in(u.Source, "pg_conf/staff")
	m.must(os.Rename(staff, staff+".gone"))
	m.release()
	m.until("the upgrade goes back", func() bool { return strings.Contains(m.progress().Failure, "staff") })
	m.must(os.Rename(staff+".gone", staff))
	m.finished(u.ID)

	replica = m.whole()%3 + 1
	m.sqlOn(replica, "select pg_create_physical_replication_slot('of_a_replica')")
	u = m.begin(inRehearsal)
	m.sql("select pg_create_physical_replication_slot('after_the_rehearsal')")
	if m.release(); m.finished(u.ID) != m.next {
		t.Fatal("the upgrade has gone back")
	}
	notes := fmt.Sprint(m.progress().Nodes)
	if !strings.Contains(notes, "of_a_replica") || !strings.Contains(notes, "after_the_rehearsal") {
		t.Errorf("a lost slot is not in %s", notes)
	}
	delete(own, "global/notes")
	for _, n := range m.Nodes() {
		m.must(os.RemoveAll(fmt.Sprint(n.PostgresDir(), "/data.before-", m.next)))
		for name := range own {
			_, err := os.Stat(in(n.ID, name))
			m.must(err)
		}
		if kept, _ := filepath.Glob(n.PostgresDir() + "/*kept*/*/*"); len(kept) != 1 || filepath.Base(kept[0]) != "notes" {
			t.Errorf("node %d has kept %q", n.ID, kept)
		}
	}
	m.verify(m.next, want)
}

// A replica without a vote is linked, although the last WAL takes two seconds to reach it. Failover is paused.
func TestMajorFarReplica(t *testing.T) {
	beyondCI(t)
	m := prepareMajor(t, localcluster.Config{Spares: 1}, 1).withClients()
	m.command(0, "pause")
	want, source := m.inApp(m.whole(), contents), m.Node(m.whole())
	u := m.begin(inRehearsal)
	m.until("the replica has rehearsed", func() bool { return m.progress().Nodes[3].Stage == api.StageChecked })
	pid, err := strconv.Atoi(m.sql("select pid from pg_stat_replication where application_name like '%node4'")[0][0])
	m.must(err)
	sender, err := os.FindProcess(pid)
	m.must(err)
	m.release()
	m.until("the primary stops", func() bool {
		text, err := os.ReadFile(source.PostgresDir() + "/data/postmaster.pid")
		return err != nil || strings.Contains(string(text), "stopping")
	})
	if err := sender.Signal(syscall.SIGSTOP); err != nil {
		t.Logf("the sender could not be held: %v", err)
	}
	time.AfterFunc(2*time.Second, func() { _ = sender.Signal(syscall.SIGCONT) })
	if m.finished(u.ID) != m.next || m.logged(4, "linked the data") == 0 {
		t.Fatalf("the replica was not linked: %+v", m.progress())
	}
	m.verify(m.next, want)
}

// With a witness, the only replica takes over when the source dies in the conversion. A second attempt succeeds.
func TestMajorWitness(t *testing.T) {
	beyondCI(t)
	m := prepareMajor(t, localcluster.Config{Layout: layout.Layout{Witness: 3}}, 1).withClients()
	want, u := m.inApp(m.whole(), contents), m.begin(afterLinks)
	m.must(m.Kill(u.Source))
	m.release()
	m.awaitWrites()
	m.must(m.Start(u.Source))
	if m.finished(u.ID) != m.old {
		t.Fatal("the upgrade has not gone back")
	}
	m.until("a write needs both copies again", func() bool {
		counts, _ := m.ask(m.whole(), "select 1 from pg_stat_replication where sync_state <> 'async'")
		return len(counts) > 0
	})
	m.awaitWrites()
	if m.finished(m.begin("").ID) != m.next {
		t.Fatal("the upgrade has gone back")
	}
	m.verify(m.next, want)
}

// The pause of the clients does not grow with the tables.
func TestMajorPause(t *testing.T) {
	var sizes [2]int
	if n, _ := fmt.Sscanf(*majorSizes, "%d,%d", &sizes[0], &sizes[1]); n != len(sizes) {
		t.Skip("takes minutes, and six times the size on the disk: make postgres-major")
	}
	var pauses []time.Duration
	for _, size := range sizes {
		t.Run(fmt.Sprint(size, "MB"), func(t *testing.T) {
			m := startMajor(t, size)
			want := m.inApp(m.whole(), contents)
			m.settle()
			pause, _ := m.upgrade()
			m.verify(m.next, want)
			pauses = append(pauses, pause)
		})
	}
	if len(pauses) == len(sizes) && slices.Max(pauses) >= slices.Min(pauses)*3/2 {
		t.Errorf("the pauses for %v MB are %v: they differ by half or more", sizes, pauses)
	}
}

// A node is killed at a step, and returns at once or when the others have gone on. The cluster ends with one version
// and all rows. After an upgrade that has gone back, the next kill meets the same cluster.
func TestMajorKills(t *testing.T) {
	if !*majorKills {
		t.Skip("takes a quarter of an hour: make postgres-major")
	}
	staged := func(u api.Upgrade) bool { return u.Nodes[u.Source-1].Stage == api.StageReady }
	steps := []struct {
		name, at string
		when     func(api.Upgrade) bool
	}{
		{"rehearsal", inRehearsal, nil},
		{"drain", "", func(u api.Upgrade) bool { return u.Nodes[u.Source-1].Stage != api.StageWaiting }},
		{"stop", afterTheStop, nil}, {"dump", oldServerRuns, nil}, {"restore", newServerRuns, nil},
		{"links", afterLinks, nil}, {"manifest", "", staged},
		{"switch", "", func(u api.Upgrade) bool { return u.Phase == api.UpgradeSwitched }},
		{"done", "", func(u api.Upgrade) bool { return u.Phase == api.UpgradeDone }},
	}
	m := prepareMajor(t, localcluster.Config{}, 1)
	want, restore, version := m.inApp(m.whole(), contents), m.keep(), 0
	for i, step := range steps {
		for _, who := range []string{"source", "source-away", "replica", "replica-away", "all"} {
			passed := t.Run(step.name+"/"+who, func(t *testing.T) {
				if m.t = t; version != m.old {
					restore()
				}
				u := m.withClients().begin(step.at)
				m.until("the upgrade gets to its step", func() bool {
					now := m.progress()
					return step.when == nil || now.ID == u.ID && (step.when(now) || now.Phase == api.UpgradeDone)
				})
				victims := map[string][]protocol.NodeID{"source": {u.Source}, "replica": {u.Source%3 + 1},
					"all": {1, 2, 3}}[strings.TrimSuffix(who, "-away")]
				for _, id := range victims {
					m.must(m.Kill(id)) // the servers of pg_upgrade outlive it
				}
				if m.release(); strings.HasSuffix(who, "-away") {
					m.until("the others end the upgrade", func() bool {
						return slices.Contains([]string{api.UpgradeDone, api.UpgradeWentBack}, m.progress().Phase)
					})
					m.awaitWrites()
				}
				for _, id := range victims {
					m.must(m.Start(id))
				}
				version = m.finished(u.ID)
				// From the stop on, each replica has the last checkpoint.
				aside, _ := filepath.Glob(m.Dir() + "/*/postgres/data.discarded-*")
				if i > 1 && (len(aside) > 0 || strings.Contains(m.progress().Failure, "its WAL ends at")) {
					t.Errorf("a replica could not be linked: %v", aside)
				}
				m.verify(version, want)
			})
			if !passed {
				return // the logs of the nodes end with the failure
			}
		}
	}
}
