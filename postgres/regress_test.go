package postgres

import (
	"context"
	"iter"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/proxy"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PostgreSQL's own regression suite has the same output on a primary with the guard and two replicas as on a
// plain server, and the same again through the proxy.
func TestRegressionSuite(t *testing.T) {
	source := os.Getenv("AIONDB_TEST_PG_SOURCE")
	if source == "" {
		t.Skip("needs the source code of PostgreSQL: make postgres-regress")
	}
	c := emptyCluster(t)
	guard, lease := buildGuard(t, c.bin, c.dir), filepath.Join(c.dir, "lease")
	node, _, err := leasefile.Create(lease, time.Minute)
	check(t, err)
	t.Cleanup(func() { _ = node.Close() })
	node.Publish(2, clock.Boot()+time.Hour)
	for id := range protocol.NodeID(3) {
		c.nodes = append(c.nodes, c.open(id+1, func(cfg *Config) { cfg.Guard, cfg.LeaseFile = guard, lease }))
	}
	const settings = "max_prepared_transactions = 5\nshared_buffers = 128MB\n"
	c.work(settings)
	c.untilAnswer(1, "SELECT setting FROM pg_settings WHERE name = 'aiondb_guard.lease_file'", lease)
	s, suite := c.nodes[0].server, c.buildSuite(source)
	guarded := c.regress(suite, "guarded", s.Dir, s.Port)
	c.must(1, "ALTER ROLE "+AdminRole+" PASSWORD '"+suitePassword+"'")
	proxied := c.regress(suite, "proxied", "127.0.0.1", c.startProxy(1))
	sameResults(t, guarded, proxied)
	c.must(1, "INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
	}

	dir := filepath.Join(c.makeDir("lone"), "data")
	check(t, data.Initdb(c.within(), s.Home, dir, nil))
	check(t, s.Account().WriteFile(filepath.Join(dir, "postgresql.auto.conf"),
		[]byte(settings+"listen_addresses = ''\nport = 1\nunix_socket_directories = '"+dir+"'\n")))
	check(t, s.Account().WriteFile(filepath.Join(dir, "pg_hba.conf"), []byte("local all all trust\n")))
	_, err = s.Programs().Run(c.within(), "pg_ctl", "start", "-D", dir, "-l", dir+".log")
	check(t, err)
	defer s.Programs().Run(t.Context(), "pg_ctl", "stop", "-D", dir, "-m", "immediate")
	sameResults(t, c.regress(suite, "plain", dir, 1), guarded)
}

// suitePassword is that of the superuser, for logins over TCP.
const suitePassword = "regression"

// onePrimary is the stream of a node that stays primary.
type onePrimary api.PrimaryState

func (p onePrimary) WatchPrimary(ctx context.Context, _ bool) iter.Seq2[api.PrimaryState, error] {
	return func(yield func(api.PrimaryState, error) bool) {
		if yield(api.PrimaryState(p), nil) {
			<-ctx.Done()
		}
	}
}

// startProxy runs a proxy for a primary until the test ends, and returns its port.
func (c *cluster) startProxy(id protocol.NodeID) int {
	c.t.Helper()
	p, err := proxy.New(proxy.Config{Logger: c.nodes[id-1].server.Log.Named("proxy"), Nodes: []proxy.Node{
		onePrimary{Node: id, Primary: id, Epoch: 2, Address: c.addrs[id-1], Engine: "postgres", Phase: api.PhaseServing}}})
	check(c.t, err)
	l, err := proxy.Listen("127.0.0.1:0")
	check(c.t, err)
	served := make(chan error)
	go func() { served <- p.Serve(c.t.Context(), l) }()
	c.t.Cleanup(func() { check(c.t, <-served) })
	return l.Addr().(*net.TCPAddr).Port
}

// sameResults compares the output of two runs of the suite.
func sameResults(t *testing.T, want, got []string) {
	t.Helper()
	if len(want) == 0 || len(want) != len(got) {
		t.Fatalf("%d results, want %d", len(got), len(want))
	}
	for i := range want {
		if difference, err := exec.Command("diff", "-u", want[i], got[i]).CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, difference)
		}
	}
}

func (c *cluster) pgConfig(option string) string {
	c.t.Helper()
	out, err := exec.Command(filepath.Join(c.bin, "pg_config"), option).Output()
	check(c.t, err)
	return strings.TrimSpace(string(out))
}

// buildSuite copies the suite to where the servers can read it, and builds its modules.
func (c *cluster) buildSuite(source string) (dir string) {
	c.t.Helper()
	dir = filepath.Join(c.dir, "suite")
	check(c.t, os.CopyFS(dir, os.DirFS(filepath.Join(source, "src/test/regress"))))
	for _, module := range []string{"src/test/regress/regress", "contrib/spi/refint", "contrib/spi/autoinc"} {
		build := exec.Command("cc", "-shared", "-fPIC", "-fwrapv", "-D_GNU_SOURCE", "-DREFINT_VERBOSE",
			"-I", c.pgConfig("--includedir-server"), "-I", c.pgConfig("--includedir"), "-I", c.dir,
			"-o", filepath.Join(dir, filepath.Base(module)+".so"), filepath.Join(source, module+".c"))
		if out, err := build.CombinedOutput(); err != nil {
			c.t.Fatalf("build %s: %v\n%s", module, err, out)
		}
	}
	return dir
}

// regress runs the suite on a server, and returns the files with the output of its tests.
func (c *cluster) regress(suite, name, host string, port int) []string {
	c.t.Helper()
	dir := c.makeDir(name)
	run := c.nodes[0].server.Programs().Command(c.t.Context(), "pg_regress", "--bindir", c.bin, "--inputdir", suite,
		"--dlpath", suite, "--outputdir", dir, "--schedule", filepath.Join(suite, "parallel_schedule"), "--max-connections=4",
		"--host", host, "--port", strconv.Itoa(port), "--user", AdminRole)
	run.Path, run.Dir = filepath.Join(filepath.Dir(c.pgConfig("--pgxs")), "../test/regress/pg_regress"), suite
	run.Env = append(run.Env, "PGPASSWORD="+suitePassword)
	out, err := run.CombinedOutput()
	c.t.Logf("%s: %s", name, regexp.MustCompile(`.*tests (passed|failed).*`).Find(out))
	if err != nil {
		c.t.Errorf("%s: %v; the source code must have the version of the server\n%s\n%.5000s", name, err,
			out[max(len(out)-500, 0):], contentOf(filepath.Join(dir, "regression.diffs")))
	}
	results, err := files.List(filepath.Join(dir, "results"), "", ".out")
	check(c.t, err)
	return slices.Sorted(slices.Values(results))
}
