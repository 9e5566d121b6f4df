package releases

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	module = "github.com/aiondb/aiondb-ha"

	first    = "3d6cfda" // has no backups, PostgreSQL, C or Rust
	checkout = "checkout"

	patience = time.Minute // for one step, on a busy machine
)

// releases has the commit of each release, oldest first.
var releases = []string{first, "10eab9f", "1d1b5c9", "f8a7d93c", "6c142d2e"}

var releasesAndCheckout = slices.Concat(releases, []string{checkout})

var (
	root    string // of the checkout
	scratch string // for what several tests need
)

func TestMain(m *testing.M) {
	var err error
	if root, err = filepath.Abs("../../.."); err == nil {
		scratch, err = os.MkdirTemp("", "aiondb-ha-releases-")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(scratch)
	// With -trimpath, builds in different directories share the build cache. -w shortens each link.
	os.Setenv("GOFLAGS", "-trimpath -buildvcs=false -modcacherw -ldflags=-w -gcflags=all=-dwarf=false")
	os.Setenv("CARGO_TARGET_DIR", filepath.Join(scratch, "cargo"))
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs programs in a directory, with additional variables.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

func in(t *testing.T, dir string, env ...string) shell { return shell{t, dir, env} }

func (s shell) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Environ(), s.env...)
	return cmd
}

// run returns the standard output of a program that must succeed.
func (s shell) run(program string, args ...string) string {
	s.t.Helper()
	cmd, stderr := s.command(program, args...), new(bytes.Buffer)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s%s", program, strings.Join(args, " "), err, out, stderr)
	}
	return strings.TrimSpace(string(out))
}

func (s shell) write(name, text string) {
	s.t.Helper()
	check(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(text)
}

func need(t *testing.T, program string) {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("%s is not installed", program)
	}
}

func needHistory(t *testing.T) {
	t.Helper()
	if in(t, root).command("git", "cat-file", "-e", first).Run() != nil {
		t.Skip("the git history is missing")
	}
}

// cached returns a path in scratch, and lets create make it the first time.
func cached(name string, create func(path string)) string {
	path := filepath.Join(scratch, name)
	if _, err := os.Stat(path); err != nil {
		create(path)
	}
	return path
}

// source returns the directory with the files of a version.
func source(t *testing.T, version string) string {
	if version == checkout {
		return root
	}
	needHistory(t)
	return cached(version, func(dir string) {
		in(t, root).run("git", "archive", "--prefix", version+"/", "-o", dir+".tar", version)
		in(t, scratch).run("tar", "xf", dir+".tar")
	})
}

// inSource returns a shell that compiles a version. Releases before the last one only have to show their API and write
// their data, so their own packages are not optimized. That halves the compiler's work.
func inSource(t *testing.T, version string) shell {
	sh := in(t, source(t, version))
	if slices.Contains(releases[:len(releases)-1], version) {
		sh.env = []string{"GOFLAGS=" + os.Getenv("GOFLAGS") + " '-gcflags=" + module + "/...=-N -l -dwarf=false'"}
	}
	return sh
}

func binary(t *testing.T, version string) string {
	return cached("aiondb-ha-"+version, func(path string) {
		inSource(t, version).run("go", "build", "-o", path, "./cmd/aiondb-ha")
	})
}

// library returns the C library of the checkout.
func library(t *testing.T) string {
	return cached("libaiondb_ha.so", func(path string) { in(t, root).run("make", "lib", "LIB="+path) })
}

func each(t *testing.T, versions []string, test func(t *testing.T, version string)) {
	for _, version := range versions {
		t.Run(version, func(t *testing.T) { test(t, version) })
	}
}

// distinct leaves out each version in which some paths have the same files as in the next one.
func distinct(t *testing.T, versions []string, paths ...string) (differing []string) {
	for i, version := range versions {
		if i+1 == len(versions) || slices.ContainsFunc(paths, func(path string) bool {
			next := filepath.Join(source(t, versions[i+1]), path)
			return in(t, source(t, version)).command("diff", "-rq", path, next).Run() != nil
		}) {
			differing = append(differing, version)
		}
	}
	return differing
}

// matches returns what the first group of a pattern matches, sorted and without repetitions.
func matches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// eventually polls until try succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	ctx, tick := soon(t), time.Tick(50*time.Millisecond)
	for err := try(); err != nil; err = try() {
		select {
		case <-tick:
		case <-ctx.Done():
			t.Fatal(err)
		}
	}
}

// newCluster prepares nodes with timeouts that a busy machine does not exceed.
func newCluster(t *testing.T, cfg localcluster.Config) *localcluster.Cluster {
	t.Helper()
	cfg.Env = []string{"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=1500", "AIONDB_HA_ELECTION_TIMEOUT_MS=4000"}
	c, err := localcluster.New(cfg)
	check(t, err)
	t.Cleanup(func() {
		for _, n := range c.Nodes() {
			if log, err := os.ReadFile(n.LogPath); err == nil && t.Failed() {
				t.Logf("node %d:\n%s", n.ID, log[max(0, len(log)-4000):])
			}
		}
		c.Shutdown(false)
	})
	return c
}

// start starts all nodes, and returns the primary.
func start(t *testing.T, c *localcluster.Cluster) localcluster.Node {
	t.Helper()
	check(t, c.StartAll())
	return settle(t, c)
}

func settle(t *testing.T, c *localcluster.Cluster) localcluster.Node {
	t.Helper()
	primary, err := c.WaitWhole(soon(t))
	check(t, err)
	return c.Node(primary.NodeID)
}

func freeAddr(t *testing.T) string { return newCluster(t, localcluster.Config{Nodes: 1}).Node(1).Addr }

// client returns a shell whose commands go to a node.
func client(t *testing.T, n localcluster.Node) shell {
	return in(t, "", "AIONDB_HA_API_ADDR=http://"+n.APIAddr)
}
