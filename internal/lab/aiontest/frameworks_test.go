package aiontest

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// frameworkNames matches the objects that the scripts in testdata/frameworks create.
var frameworkNames = regexp.MustCompile(`django_|auth_(user|group|perm)|shop_|account|alembic_`)

// stepper is a script that runs one step of a framework at a time.
type stepper struct {
	in  io.Writer
	out *bufio.Scanner
}

func startStepper(t *testing.T, framework, connString string) *stepper {
	cmd := exec.CommandContext(t.Context(), os.Getenv("AIONDB_TEST_PYTHON"), "-B",
		"testdata/frameworks/"+framework+"_steps.py", connString)
	cmd.Stderr = os.Stderr
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	return &stepper{in, bufio.NewScanner(out)}
}

// next runs a step, and returns its name and its result; "" after the last.
func (s *stepper) next() string {
	if fmt.Fprintln(s.in); !s.out.Scan() {
		return ""
	}
	return s.out.Text()
}

// loneResults returns the results of a framework's steps on a lone server that never stops.
func loneResults(t *testing.T, framework string) (results []string) {
	if os.Getenv("AIONDB_BIN") == "" || os.Getenv("AIONDB_TEST_PYTHON") == "" {
		t.Skip("set AIONDB_BIN, and AIONDB_TEST_PYTHON to a Python with testdata/frameworks/requirements.txt")
	}
	lone := startLoneServer(t)
	defer lone.stop()
	steps, worked := startStepper(t, framework, lone.hosts()), 0
	for result := steps.next(); result != ""; result = steps.next() {
		if results = append(results, result); strings.Contains(result, ": FAILED ") {
			t.Logf("a lone server cannot run %.300s", result)
		} else {
			worked++
		}
	}
	if t.Logf("a lone server runs %d of %d steps", worked, len(results)); worked <= len(results)/2 {
		t.Fatal("too few steps work to prove anything")
	}
	return results
}

// killAndCompare kills the primary, and checks that its successor has the same objects of the frameworks.
func (c *cluster) killAndCompare(step string) {
	c.t.Helper()
	owner := func(row string) (int, bool) { return 0, frameworkNames.MatchString(row) }
	before, err := ask(c.ctx(), c.hosts(), owner, nil)
	c.must(err)
	c.must(c.suffer(kill))
	after, err := ask(c.ctx(), c.hosts(), owner, nil)
	c.must(err)
	if found, _ := differences(before, after); len(found) > 0 {
		c.t.Fatalf("a kill after %.100s has changed:\n%s", step, strings.Join(found[0], "\n"))
	}
}

// Every step of Django and Alembic has the result that it has on a lone server, although a kill follows each.
func TestFrameworksSurviveKills(t *testing.T) {
	for _, framework := range []string{"django", "alembic"} {
		t.Run(framework, func(t *testing.T) {
			results := loneResults(t, framework)
			c := startedCluster(t, false)
			steps := startStepper(t, framework, c.hosts())
			for _, want := range results {
				if got := steps.next(); got != want {
					t.Fatalf("the cluster: %s\na lone server: %s", got, want)
				}
				c.killAndCompare(want)
			}
		})
	}
}

// awaitStandbys waits until all nodes but the primary say that they could take over.
func (c *cluster) awaitStandbys() {
	c.t.Helper()
	c.must(c.Wait(c.ctx(), "two warm standbys", func([]localcluster.Status) bool {
		ready := 0
		for _, n := range c.Nodes() {
			if resp, err := http.Get("http://" + n.APIAddr + "/replica"); err == nil {
				if resp.Body.Close(); resp.StatusCode == http.StatusOK {
					ready++
				}
			}
		}
		return ready == len(c.Nodes())-1
	}))
}

// Three nodes run Django's migrations beside a load, and fail over to a warm standby in the middle and at the end.
func TestDjangoUnderLoad(t *testing.T) {
	results := loneResults(t, "django")
	for _, form := range []string{"supervised", "linked"} {
		t.Run(form, func(t *testing.T) {
			needRealServer(t, form == "linked")
			c := startedCluster(t, form == "linked", "AIONDB_PGWIRE_MAX_CONNECTIONS=32", "AIONDB_LIMITS_LOCK_TIMEOUT_MS=10000")
			load, steps := StartWorkload(t, c.hosts()), startStepper(t, "django", c.hosts())
			for i, want := range results {
				load.catalog.Lock() // two commits to the catalog at once conflict even on a lone server
				got := steps.next()
				if load.catalog.Unlock(); got != want {
					t.Fatalf("the cluster: %s\na lone server: %s", got, want)
				}
				if i == len(results)/2 || i == len(results)-1 {
					c.awaitStandbys()
					c.killAndCompare(want)
					load.Progress(0)
				}
			}
			load.Stop()
			load.Verify(Connect(t, c.hosts()))
		})
	}
}
