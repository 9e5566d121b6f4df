package e2e

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
)

// binary is the program under test. TestMain builds it, with the race detector if the tests use
// that.
var binary string

// binaryEnv names that program to a copy of the tests in namespaces.
const binaryEnv = "AIONDB_E2E_BINARY"

// logTail is how many bytes of a node's log are shown when a test has failed.
const logTail = 12000

// runTimeout limits a command that should end by itself. It is long enough for a busy machine.
const runTimeout = 4 * time.Minute

// TestMain runs the tests, or readLease in a process that a test has started.
func TestMain(m *testing.M) {
	if path := os.Getenv(leaseReaderEnv); path != "" {
		os.Exit(readLease(path))
	}
	if os.Getenv(embedderEnv) != "" {
		if err := embed(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if binary = os.Getenv(binaryEnv); binary != "" && network.Isolated() {
		os.Exit(m.Run())
	}
	os.Exit(buildAndRun(m))
}

func buildAndRun(m *testing.M) int {
	// With the race detector a process waits for a second when it ends.
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	dir, err := os.MkdirTemp("", "aiondb-ha-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "aiondb-ha")
	_ = os.Setenv(binaryEnv, binary)
	_ = os.Setenv("XDG_STATE_HOME", dir) // for the proxies
	args := []string{"build", "-o", binary}
	if raceDetector {
		args = append(args, "-race")
	}
	build := exec.Command("go", append(args, "github.com/aiondb/aiondb-ha/cmd/aiondb-ha")...)
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "building the program under test: %v\n%s", err, out)
		return 1
	}
	return m.Run()
}

// within returns a context for a test step that must end within d.
func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// patient are settings for tests in which there must be no failover, even on a busy
// machine.
var patient = []string{"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=1500", "AIONDB_HA_ELECTION_TIMEOUT_MS=4000"}

// newCluster prepares a cluster of the program under test. When the test fails, it shows the logs
// of the nodes. A data race in a node fails the test.
func newCluster(t *testing.T, nodes int) *localcluster.Cluster {
	t.Helper()
	return newClusterWith(t, localcluster.Config{Nodes: nodes})
}

func newClusterWith(t *testing.T, cfg localcluster.Config) *localcluster.Cluster {
	t.Helper()
	cfg.Binary, cfg.Dir = cmp.Or(cfg.Binary, binary), cmp.Or(cfg.Dir, filepath.Join(t.TempDir(), "cluster"))
	c, err := localcluster.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Shutdown(true)
		for _, n := range c.Nodes() {
			log, err := os.ReadFile(n.LogPath)
			if errors.Is(err, os.ErrNotExist) {
				continue
			}
			for _, bad := range []string{"WARNING: DATA RACE", "panic: ", "fatal error: "} {
				if at := bytes.Index(log, []byte(bad)); at >= 0 {
					t.Errorf("log of node %d:\n%s", n.ID, log[at:min(at+logTail, len(log))])
				}
			}
			if t.Failed() {
				t.Logf("log of node %d (its end):\n%s", n.ID, log[max(0, len(log)-logTail):])
			}
		}
	})
	return c
}

// startCluster starts all nodes and waits until they follow a primary.
func startCluster(t *testing.T, nodes int) (*localcluster.Cluster, localcluster.Status) {
	t.Helper()
	c := newCluster(t, nodes)
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	return c, settle(t, c)
}

// settle waits until every running node follows one primary and has all its data.
func settle(t *testing.T, c *localcluster.Cluster) localcluster.Status {
	t.Helper()
	primary, err := c.WaitWhole(within(t, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return primary
}

// newLoad starts a load that ends with the test.
func newLoad(t *testing.T, c *localcluster.Cluster) *localcluster.Load {
	t.Helper()
	load, err := localcluster.NewLoad(localcluster.LoadConfig{
		Nodes: c.Nodes(), Log: filepath.Join(c.Dir(), "load.jsonl")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = load.Close() })
	return load
}

// result is the result of a command.
type result struct {
	stdout, stderr string
	code           int
	took           time.Duration
}

// oneLine checks that the command failed with exactly one line, which begins with the name of the
// program. It returns the rest of the line.
func (r result) oneLine(t *testing.T) string {
	t.Helper()
	line, found := strings.CutPrefix(r.stderr, "aiondb-ha: ")
	if r.code != 1 || !found || strings.Count(r.stderr, "\n") != 1 || !strings.HasSuffix(r.stderr, "\n") {
		t.Errorf("status %d, want 1; standard error, want one line that begins with \"aiondb-ha: \":\n%s", r.code, r.stderr)
	}
	return strings.TrimSpace(line)
}

// run runs the program under test until it ends.
func run(t *testing.T, env []string, args ...string) result {
	t.Helper()
	cmd := exec.CommandContext(within(t, runTimeout), binary, args...)
	cmd.Env = env
	hold, err := cmd.StdinPipe() // a node with AIONDB_HA_EXIT_WITH_STDIN ends when this is closed
	if err != nil {
		t.Fatal(err)
	}
	defer hold.Close()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	start := time.Now()
	err = cmd.Run()
	r := result{stdout: stdout.String(), stderr: stderr.String(), code: cmd.ProcessState.ExitCode(),
		took: time.Since(start)}
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("%v: %v", args, err)
	}
	if t.Context().Err() == nil && r.took >= runTimeout {
		t.Fatalf("%v did not end within %v; it said:\n%s%s", args, runTimeout, r.stdout, r.stderr)
	}
	if strings.Contains(r.stderr, "DATA RACE") {
		t.Errorf("%v: data race:\n%s", args, r.stderr)
	}
	return r
}

// cli runs a command against the API of a node.
func cli(t *testing.T, n localcluster.Node, args ...string) result {
	t.Helper()
	return run(t, append(ownerEnviron(n), "NO_COLOR=1"), append(args, "--api", "http://"+n.APIAddr)...)
}

// ownerEnviron returns the environment in which a command may control a node.
func ownerEnviron(n localcluster.Node) []string {
	if n.TokenFile == "" {
		return os.Environ()
	}
	return append(os.Environ(), "AIONDB_HA_API_TOKEN_FILE="+n.TokenFile)
}
