package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// adoptionsEnv is the number of adoptions with a fault in TestPostgresAdoption. Without it, there is one.
const adoptionsEnv = "AIONDB_E2E_ADOPTIONS"

const (
	adoptedRows = 5000
	// maxAbsence bounds how long a node is away. That is enough for the others to hold several elections.
	maxAbsence = 3 * time.Second
)

// One node adopts a server, and two are new. A node is killed or paused at a random moment before the
// cluster is whole. Afterwards every node has all rows.
func TestPostgresAdoption(t *testing.T) {
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv(adoptionsEnv), "1"))
	if err != nil {
		t.Fatalf("%s: %v", adoptionsEnv, err)
	}
	original := plainServer(t)
	var took time.Duration
	if !t.Run("without a fault", func(t *testing.T) {
		c, began := startAdoption(t, original, 1), time.Now()
		awaitAdoptedRows(t, c)
		took = time.Since(began)
		orderAll(t, c)
	}) {
		return
	}
	for seed := range uint64(rounds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			adopter := protocol.NodeID(1 + random.IntN(3))
			victim, kill := adopter, random.IntN(2) == 0
			if random.IntN(5) == 0 {
				victim = adopter%3 + 1
			}
			// The early steps are short, and get more of the faults.
			moment := time.Duration(min(random.Float64(), random.Float64()) * float64(took))
			absence := time.Duration(random.Int64N(int64(maxAbsence)))
			t.Logf("node %d adopts; node %d is away after %v for %v, killed: %t", adopter, victim, moment, absence, kill)
			c := startAdoption(t, original, adopter)
			<-time.After(moment)
			var err error
			if kill {
				err = errors.Join(c.SignalServer(victim, syscall.SIGKILL), c.Kill(victim))
				<-time.After(absence)
				err = errors.Join(err, c.Start(victim))
			} else {
				err = errors.Join(c.Pause(victim), c.SignalServer(victim, syscall.SIGSTOP))
				<-time.After(absence)
				err = errors.Join(err, c.SignalServer(victim, syscall.SIGCONT), c.Resume(victim))
			}
			if err != nil {
				t.Fatal(err)
			}
			awaitAdoptedRows(t, c)
		})
	}
}

// plainServer returns the data directory of a server that has rows, and has been shut down.
func plainServer(t *testing.T) string {
	bin, err := postgres.FindBin()
	if err != nil {
		t.Skip(err)
	}
	home := postgresHome(t)
	if err := os.Chmod(home, 0o777); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(home, "original")
	for _, args := range [][]string{
		{bin + "/initdb", "-D", dir, "-U", postgres.AdminRole, "--no-sync", "--no-locale", "--wal-segsize=1"},
		{bin + "/postgres", "--single", "-D", dir, "-c", "exit_on_error=on", "postgres"},
	} {
		if os.Geteuid() == 0 {
			args = append([]string{"runuser", "-u", postgres.DefaultUser, "--"}, args...)
		}
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Stdin = home, strings.NewReader(fmt.Sprintf("CREATE TABLE demo (key text PRIMARY KEY, value text)\n"+
			"INSERT INTO demo SELECT n, -n FROM generate_series(1, %d) n\n", adoptedRows))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	return dir
}

func startAdoption(t *testing.T, original string, adopter protocol.NodeID) *localcluster.Cluster {
	home := postgresHome(t)
	old := filepath.Join(home, "old")
	if out, err := exec.Command("cp", "-a", original, old).CombinedOutput(); err != nil {
		t.Fatalf("copy the server: %v\n%s", err, out)
	}
	c := newClusterWith(t, localcluster.Config{Engine: engines.Postgres, Dir: filepath.Join(home, "c"), Env: patient,
		NodeEnv: func(n localcluster.Node) []string {
			if n.ID != adopter {
				return nil
			}
			return []string{"AIONDB_HA_PG_ADOPT=" + old}
		}})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	return c
}

// awaitAdoptedRows waits until a commit succeeds, and checks that every node has it and the adopted rows.
func awaitAdoptedRows(t *testing.T, c *localcluster.Cluster) {
	ctx := within(t, postgresPatience)
	until := func(what string, condition func() bool) {
		if err := c.Wait(ctx, what, func([]localcluster.Status) bool { return condition() }); err != nil {
			t.Fatal(err)
		}
	}
	until("a commit", func() bool {
		primary, err := c.WaitWhole(ctx)
		return err == nil && c.Write(ctx, primary.NodeID, "new", "row") == nil
	})
	for _, n := range c.Nodes() {
		var rows map[string]string
		until("the commit on node "+n.ID.String(), func() bool {
			rows, _ = c.DumpStale(ctx, n.ID)
			return rows["new"] == "row"
		})
		for i := 1; i <= adoptedRows; i++ {
			if rows[strconv.Itoa(i)] != strconv.Itoa(-i) {
				t.Fatalf("node %d lacks row %d, and has %d rows", n.ID, i, len(rows))
			}
		}
	}
}

// orderAll reloads and restarts all servers from the command line.
func orderAll(t *testing.T, c *localcluster.Cluster) {
	for _, order := range []string{"reload", "restart"} {
		cmd := exec.Command(binary, "postgres", order, c.Node(1).DataDir, "--api", "http://"+c.Node(1).APIAddr)
		if out, err := cmd.CombinedOutput(); err != nil || strings.Count(string(out), order+"ed") != 3 {
			t.Fatalf("%s: %v\n%s", order, err, out)
		}
	}
	awaitAdoptedRows(t, c)
}
