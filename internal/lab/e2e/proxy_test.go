package e2e

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"net"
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
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	proxySwitchovers = flag.Int("proxy-switchovers", 0, "the long form of TestProxy: so many switchovers, then the "+
		"other planned work, with the default timeouts. It needs pg in $NODE_PATH, and JDBC and HikariCP in $CLASSPATH")
	proxyCrashes = flag.Int("proxy-crashes", 0, "the long form of TestProxy: so many kills, and as many freezes")
	proxyPatient = flag.Bool("proxy-patient", false, "run the long form of TestProxy with timeouts for a busy machine")
)

// idleSessions is the size of the pool that is idle during each change of the primary.
const idleSessions = 3

// proxied is a cluster of PostgreSQL servers with the guard, a proxy, and clients.
type proxied struct {
	*postgresNodes
	bin, address string
	writers      []*rowWriter // through the proxy
	direct       []*rowWriter
	idle         []*pgx.Conn
}

// Through the proxy, clients see no error in planned work. In a crash, idle sessions survive, and an error tells the
// truth about its row.
func TestProxy(t *testing.T) {
	long := *proxySwitchovers+*proxyCrashes > 0
	switchovers, crashes, timing := 2, 1, patient
	if long {
		switchovers, crashes = *proxySwitchovers, *proxyCrashes
	}
	if long && !*proxyPatient {
		timing = defaultTiming
	}
	p := startProxied(t, timing)
	p.startClients(long)
	stopPgbench := startPgbench(t, p.bin, p.connString("libpq", true))
	p.repeat("switchover", switchovers, p.handOver)
	if *proxySwitchovers > 0 {
		p.otherPlannedWork()
	}
	stopPgbench()
	for _, w := range p.writers {
		if failures := w.failures(); len(failures) > 0 {
			t.Errorf("%s has seen %d errors in planned work, such as %s", w.name, len(failures), failures[0])
		}
	}
	for _, w := range p.direct {
		w.stop()
	}
	p.direct = nil
	p.repeat("kill", crashes, p.crash)
	if long {
		p.repeat("freeze", crashes, p.pause)
	}
	p.checkRows()
}

// startGuarded returns the cluster alone.
func startGuarded(t *testing.T, timing []string) *proxied {
	home := postgresHome(t)
	p := &proxied{postgresNodes: &postgresNodes{t: t}, bin: guardedBin(t, home)}
	p.Cluster = newClusterWith(t, localcluster.Config{Engine: engines.Postgres, Dir: filepath.Join(home, "c"), Spares: 1,
		Env: append(slices.Clone(timing), "AIONDB_HA_PG_BIN="+p.bin)})
	p.must(p.StartAll())
	p.sql(`create role app login password 'secret'`)
	p.sql(`create database app owner app`)
	return p
}

func startProxied(t *testing.T, timing []string) *proxied {
	p := startGuarded(t, timing)
	p.useProxy()
	return p
}

// useProxy starts the proxy, and the idle sessions through it.
func (p *proxied) useProxy() {
	t := p.t
	p.address = startProxy(t, p.Cluster)
	for range idleSessions {
		conn, err := pgx.Connect(within(t, time.Minute), p.connString("pgx", true)+"?application_name=idle")
		p.must(err)
		t.Cleanup(func() { conn.PgConn().Conn().Close() })
		_, err = conn.Exec(t.Context(), "set app.tenant = 'a'; create table if not exists written (client text, n int)")
		p.must(err)
		p.idle = append(p.idle, conn)
	}
}

// guardedBin returns a directory with links to PostgreSQL's programs, beside which the binary has installed the guard.
func guardedBin(t *testing.T, home string) string {
	installed, err := postgres.FindBin()
	if installed = cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), installed); installed == "" {
		t.Skip(err)
	}
	return guardedLinks(t, home, installed)
}

// guardedLinks is guardedBin for the programs in a directory.
func guardedLinks(t *testing.T, home, installed string) string {
	programs, _ := filepath.Glob(installed + "/*")
	err := errors.Join(os.MkdirAll(home+"/bin", 0o755), os.Mkdir(home+"/lib", 0o755))
	for _, program := range programs {
		err = errors.Join(err, os.Symlink(program, home+"/bin/"+filepath.Base(program)))
	}
	if err != nil {
		t.Fatal(err)
	}
	r := run(t, os.Environ(), "postgres", "install-guard", "--pg-bin", installed, "--to", home+"/lib")
	if strings.Contains(r.stderr, "missing: install") {
		t.Skip(r.stderr)
	} else if r.code != 0 {
		t.Fatal(r.stderr)
	}
	return home + "/bin"
}

// startProxy runs the proxy for the nodes of a cluster until the test ends, and returns its address.
func startProxy(t *testing.T, c *localcluster.Cluster, flags ...string) string {
	var apis []string
	for _, n := range c.Nodes() {
		apis = append(apis, n.APIAddr)
	}
	address := freeport.Addr(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "proxy.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	logged := func() string { text, _ := os.ReadFile(log.Name()); return string(text) }
	cmd := exec.Command(binary, append([]string{"proxy", "--listen", address, "--api", strings.Join(apis, ",")},
		flags...)...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			t.Errorf("the proxy has ended with %v", err)
		}
		if t.Failed() {
			t.Logf("log of the proxy:\n%s", logged())
		}
	})
	await(t, "the proxy listens", func() bool { return strings.Contains(logged(), "listening") })
	return address
}

func (p *proxied) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// sql runs a statement as the superuser of the primary.
func (p *proxied) sql(query string) [][]string {
	p.t.Helper()
	return p.sqlOn(p.whole(), query)
}

func (p *proxied) sqlOn(id protocol.NodeID, query string) [][]string {
	p.t.Helper()
	conn, err := p.Node(id).ConnectPostgres(within(p.t, time.Minute))
	p.must(err)
	defer conn.Close()
	rows, err := conn.Query(within(p.t, time.Minute), query)
	p.must(err)
	return rows
}

// connString returns the string that docs/connect/clients.md gives for a driver, with the addresses of this cluster.
func (p *proxied) connString(driver string, throughProxy bool) string {
	p.t.Helper()
	page, err := os.ReadFile("../../../docs/connect/clients.md")
	p.must(err)
	host := `10\.0\.0\.1:7800`
	if throughProxy {
		host = `127\.0\.0\.1:6432`
	}
	found := regexp.MustCompile(`(?m)^\| [^|]*` + driver + "[^|]*\\| `([^`]*" + host + "[^`]*)`").FindSubmatch(page)
	if found == nil {
		p.t.Fatalf("docs/connect/clients.md has no string for %s with %s", driver, host)
	}
	replacements := []string{"127.0.0.1:6432", p.address, "PASSWORD", "secret"}
	for i, n := range p.Nodes()[:3] {
		replacements = append(replacements, fmt.Sprintf("10.0.0.%d:7800", i+1), n.WALAddr)
	}
	return strings.NewReplacer(replacements...).Replace(string(found[1]))
}

func (p *proxied) startClients(all bool) {
	t, python := p.t, cmp.Or(os.Getenv("AIONDB_TEST_PYTHON"), "/usr/bin/python3")
	scripts := map[string][]string{}
	if err := exec.Command(python, "-c", "import psycopg, psycopg_pool").Run(); err == nil {
		scripts["psycopg"] = []string{python, "testdata/clients/writer.py"}
	} else {
		t.Log("left out: psycopg; install python3-psycopg-pool, or name a Python with it in AIONDB_TEST_PYTHON")
	}
	if all {
		scripts["JDBC"] = []string{"java", "-XX:TieredStopAtLevel=1", "testdata/clients/Writer.java"}
		scripts["node-postgres"] = []string{"node", "testdata/clients/node-writer"}
	}
	p.writers = []*rowWriter{startPgxWriter(t, "pgx", p.connString("pgx", true))}
	p.direct = []*rowWriter{startPgxWriter(t, "direct pgx", p.connString("pgx", false))}
	for name, command := range scripts {
		p.writers = append(p.writers, startScriptWriter(t, name, append(command, p.connString(name, true), name)...))
		if name != "node-postgres" { // it takes no list of hosts
			direct := "direct " + name
			p.direct = append(p.direct, startScriptWriter(t, direct, append(command, p.connString(name, false), direct)...))
		}
	}
	p.settle()
}

// settle waits until all clients write again, and the idle sessions have their snapshots.
func (p *proxied) settle() {
	p.t.Helper()
	p.whole()
	for _, w := range slices.Concat(p.writers, p.direct) {
		before := w.progress()
		await(p.t, w.name+" writes", func() bool { return w.progress() > before+10 })
	}
	for _, conn := range p.idle {
		var tenant string
		if err := conn.QueryRow(within(p.t, time.Minute), "show app.tenant").Scan(&tenant); tenant != "a" {
			p.t.Fatalf("an idle session has the tenant %q: %v", tenant, err)
		}
	}
	const known = `select count(*) from pg_stat_activity where application_name = 'idle' and state = 'idle'
		and query like '%aiondb-ha proxy%' and state_change < now() - interval '200 ms'`
	await(p.t, "the idle sessions are known", func() bool { return p.sql(known)[0][0] == strconv.Itoa(idleSessions) })
}

// repeat does something to the primary a number of times, and logs the pauses of the clients.
func (p *proxied) repeat(name string, times int, do func(protocol.NodeID)) {
	p.t.Helper()
	writers, pauses := slices.Concat(p.writers, p.direct), map[*rowWriter][]time.Duration{}
	for range times {
		old, err := p.WaitWhole(within(p.t, postgresPatience))
		p.must(err)
		for _, w := range writers {
			w.takePause()
		}
		do(old.NodeID)
		if name == "kill" || name == "freeze" {
			_, err = p.WaitPrimary(within(p.t, postgresPatience), old.Epoch)
			p.must(err)
		}
		if !p.Running(old.NodeID) {
			p.must(p.Start(old.NodeID))
		}
		p.settle()
		for _, w := range writers {
			pauses[w] = append(pauses[w], w.takePause().Round(time.Millisecond))
		}
	}
	for _, w := range writers {
		if slices.Sort(pauses[w]); times > 0 {
			p.t.Logf("%d x %s, %s: pause %v (median), %v (longest); %d errors so far", times, name, w.name,
				pauses[w][times/2], pauses[w][times-1], len(w.failures()))
		}
	}
}

func (p *proxied) otherPlannedWork() {
	command := func(args ...string) func(protocol.NodeID) {
		return func(primary protocol.NodeID) {
			if r := cli(p.t, p.Node(primary), args...); r.code != 0 {
				p.t.Fatalf("%v: %s", args, r.stderr)
			}
		}
	}
	status, err := p.WaitWhole(within(p.t, postgresPatience))
	p.must(err)
	p.repeat("timing set", 1, command("timing", "set", fmt.Sprint(status.Timing.HealthCheckTimeoutMS+10, "ms")))
	p.repeat("postgres restart", 1, command("postgres", "restart", p.Node(1).DataDir))
	p.repeat("rolling restart", 1, func(protocol.NodeID) {
		for _, n := range p.Nodes() {
			_, err := p.Terminate(n.ID, time.Minute)
			p.must(errors.Join(err, p.Start(n.ID)))
			p.whole()
		}
	})
	p.repeat("node add", 1, func(protocol.NodeID) {
		n, err := p.Join()
		p.must(err)
		p.must(p.AddMember(within(p.t, postgresPatience), n.ID))
	})
	p.repeat("node remove", 1, func(primary protocol.NodeID) {
		if primary == 4 {
			p.handOver(primary)
		}
		p.must(p.RemoveMember(within(p.t, postgresPatience), 4))
		_, err := p.Terminate(4, time.Minute)
		p.must(err)
		p.Leave(4)
	})
}

// checkRows compares the table with what the clients were told.
func (p *proxied) checkRows() {
	for _, w := range p.writers {
		w.stop()
		rows, err := p.idle[0].Query(p.t.Context(), "select n from written where client = $1", w.name)
		p.must(err)
		numbers, err := pgx.CollectRows(rows, pgx.RowTo[int])
		p.must(err)
		counts := map[int]int{}
		for _, n := range numbers {
			counts[n]++
		}
		for n, outcome := range w.outcomes {
			want := []int{0}
			if outcome == "ok" {
				want = []int{1}
			} else if strings.HasPrefix(outcome, "08007") {
				want = []int{0, 1}
			}
			if !slices.Contains(want, counts[n]) {
				p.t.Errorf("%s was told %q, and its row %d exists %d times", w.name, outcome, n, counts[n])
			}
		}
		p.t.Logf("%s: %d rows, %d errors", w.name, len(numbers), len(w.failures()))
	}
}

// With AionDB a session that has run a statement is closed between two transactions, and a fresh one moves.
func TestProxyWithAionDB(t *testing.T) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("needs AionDB's server in AIONDB_BIN")
	}
	cluster := newClusterWith(t, localcluster.Config{Engine: engines.AionDB, Env: patient})
	p := &proxied{postgresNodes: &postgresNodes{t: t, Cluster: cluster}}
	p.must(p.StartAll())
	primary := p.whole()
	reads := freeport.Addr(t)
	host, port, _ := net.SplitHostPort(startProxy(t, p.Cluster, "--read-listen", reads))
	if _, err := pgconn.Connect(within(t, time.Minute), "postgres://app@"+reads); err == nil ||
		!strings.Contains(err.Error(), "no replicas to read") {
		t.Errorf("a login for reads has got %v", err)
	}
	var sessions [2]*pgconn.PgConn
	for i := range sessions {
		conn, err := pgconn.Connect(within(t, time.Minute),
			fmt.Sprintf("host=%s port=%s %s", host, port, strings.ReplaceAll(p.AionDBLogin(), "\n", " ")))
		p.must(err)
		defer conn.Conn().Close()
		sessions[i] = conn
	}
	used, fresh := sessions[0], sessions[1]
	p.must(used.Exec(within(t, time.Minute), "create table t (id int)").Close())
	p.must(used.Exec(within(t, time.Minute), "insert into t values (1)").Close())
	p.handOver(primary)
	results, err := fresh.Exec(within(t, time.Minute), "select id from t").ReadAll()
	if err != nil || len(results[0].Rows) != 1 {
		t.Errorf("the fresh session has got %v, %v", results, err)
	}
	err = used.Exec(within(t, time.Minute), "select 1").Close()
	if answer := new(pgconn.PgError); !errors.As(err, &answer) || answer.Code != "57P01" {
		t.Errorf("the used session has got %v", err)
	}
}
