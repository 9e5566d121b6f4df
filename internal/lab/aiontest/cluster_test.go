package aiontest

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

var kills = flag.Int("aiondb.kills", 4, "how often TestAionDBKills kills a primary")

func TestMain(m *testing.M) { Main(m) }

func tool(t *testing.T) string {
	return Build(t, "aiondb-ha", "go", "build", "github.com/aiondb/aiondb-ha/cmd/aiondb-ha")
}

// linkedServer returns a server that calls the C library, and the variable by which it finds that.
func linkedServer(t *testing.T) (bin, variable string) {
	library := Build(t, "libaiondb_ha.so", "go", "build", "-trimpath", "-buildmode=c-shared",
		"github.com/aiondb/aiondb-ha/capi")
	if bin = os.Getenv("AIONDB_LINKED_BIN"); bin == "" {
		t.Log("left out: an AionDB server that links the node, in favor of a C program; set AIONDB_LINKED_BIN")
		bin = Build(t, "linked", "cc", fmt.Sprintf("-DSERVER=%q", Server(t)), "-I../../../capi", "testdata/linked.c", library)
	}
	return bin, "AIONDB_HA_LIBRARY=" + library
}

type cluster struct {
	*localcluster.Cluster
	t   *testing.T
	env []string // for the next start of a node

	probePorts sync.Map
}

// bothForms runs a test with three nodes that are not started yet.
func bothForms(t *testing.T, test func(c *cluster, linked bool)) {
	for _, form := range []string{"supervised", "linked"} {
		t.Run(form, func(t *testing.T) { test(newCluster(t, form == "linked"), form == "linked") })
	}
}

func newCluster(t *testing.T, linked bool) *cluster {
	c := &cluster{t: t}
	cfg := localcluster.Config{Binary: tool(t), Dir: filepath.Join(t.TempDir(), "c"), Engine: engines.AionDB, Spares: 1,
		Env: Environ("AIONDB_HA_AIONDB_BIN="+Server(t), "AIONDB_HA_AIONDB_CHECKPOINT_BYTES=128kB",
			"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=600", "AIONDB_HA_ELECTION_TIMEOUT_MS=1500"),
		NodeEnv: func(n localcluster.Node) []string {
			return append(c.env, "AIONDB_STORAGE_DATA_DIR="+n.DataDir, "AIONDB_OBSERVABILITY_PORT="+c.probePort(n.ID))
		}}
	if linked {
		bin, library := linkedServer(t)
		cfg.Binary, cfg.Args = bin, []string{"--allow-unencrypted-storage"}
		cfg.Env = append(cfg.Env, library, "AIONDB_HA_AIONDB_BIN="+bin, "AIONDB_ALLOW_UNENCRYPTED_STORAGE=")
	}
	var err error
	c.Cluster, err = localcluster.New(cfg)
	c.must(err)
	t.Cleanup(func() {
		c.Shutdown(true)
		for _, n := range c.Nodes() {
			if log, _ := os.ReadFile(n.LogPath); t.Failed() {
				log = regexp.MustCompile(`(?m)^.*INFO.* aiondb_.*\n`).ReplaceAll(log, nil)
				t.Logf("the end of the log of node %d:\n%s", n.ID, log[max(0, len(log)-8000):])
			}
		}
	})
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) ctx() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

func (c *cluster) hosts() string {
	var addrs []string
	for _, n := range c.Nodes() {
		addrs = append(addrs, n.WALAddr)
	}
	return ConnString(addrs...) + "?sslmode=disable"
}

func (c *cluster) primary() protocol.NodeID {
	c.t.Helper()
	status, err := c.WaitWhole(c.ctx())
	c.must(err)
	return status.NodeID
}

// switchOver repeats a request that meets a linked node while it restarts.
func (c *cluster) switchOver(to protocol.NodeID) {
	c.t.Helper()
	handrun.Eventually(c.t, func() string {
		if from := c.primary(); from != to {
			return fmt.Sprint("a switchover: ", c.Switchover(c.ctx(), from, to))
		}
		return ""
	})
}

func (c *cluster) terminate(id protocol.NodeID) {
	c.t.Helper()
	if clean, err := c.Terminate(id, 20*time.Second); !clean || err != nil {
		c.t.Fatalf("node %d did not end at SIGTERM: %v", id, err)
	}
}

// run runs a program, and checks its exit status and its output.
func run(t *testing.T, status int, want string, env []string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env, cmd.Dir = env, t.TempDir()
	if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != status || !bytes.Contains(out, []byte(want)) {
		t.Fatalf("%s: %v, want status %d and %q:\n%s", args[1:], err, status, want, out)
	}
}

func TestAionDBKills(t *testing.T) {
	bothForms(t, func(c *cluster, linked bool) {
		c.must(c.StartAll())
		c.primary()
		w, moments := StartWorkload(c.t, c.hosts()), rand.New(rand.NewPCG(1, 2))
		for i := range *kills {
			id := c.primary()
			w.Progress(moments.IntN(100))
			if !linked && i%4 == 3 {
				c.must(c.SignalServer(id, syscall.SIGKILL))
				w.Progress(0)
				continue
			}
			c.must(c.Kill(id))
			_, err := c.WaitPrimary(c.ctx(), 0)
			c.must(errors.Join(err, c.Start(id)))
		}
		w.Progress(0)
		w.Stop()
		w.Verify(Connect(c.t, c.hosts()))
	})
}

// A database is adopted, changes its primary and its members, and is released.
func TestAionDBThereAndBack(t *testing.T) {
	bothForms(t, func(c *cluster, linked bool) {
		t, home := c.t, c.Node(3).DataDir
		lone, kill := Lone(t, Server(t), home)
		lone.Do("CREATE TABLE old (n INT PRIMARY KEY)", "INSERT INTO old (n) VALUES (1)")
		kill()
		c.must(c.StartAll())
		c.primary()
		added, err := c.Join()
		c.must(err)
		w := StartWorkload(t, c.hosts())
		c.must(c.AddMember(c.ctx(), added.ID))
		c.switchOver(added.ID)
		w.Progress(0)
		c.terminate(added.ID)
		w.Progress(0)
		c.must(c.RemoveMember(c.ctx(), added.ID))
		c.Leave(added.ID)
		c.switchOver(3)
		w.Progress(0)
		w.Stop()

		c.switchOver(3)
		run(t, 1, "stop the standbys", nil, tool(t), "release", home)
		c.must(c.Kill(3))
		c.must(c.Kill(1))
		run(t, 1, "still run", nil, tool(t), "release", home)
		c.must(c.Kill(2))
		run(t, 0, "timeline", nil, tool(t), "recover", c.Node(1).StateDir())
		run(t, 1, "not the last primary", nil, tool(t), "release", c.Node(1).DataDir)
		bin, library := Server(t), "UNUSED="
		if linked {
			bin, library = linkedServer(t)
			run(t, 1, "aiondb-ha release", Environ(library), bin, "--data-dir", home)
			run(t, 1, "aiondb-ha release", Environ(library), bin, "restore", "--data-dir", home)
		}
		run(t, 0, "plain AionDB directory", nil, tool(t), "release", home)
		run(t, 1, "was released", append(c.Environ(3), Environ()...), tool(t), "serve")
		lone, _ = Lone(t, bin, home, library)
		lone.Want("SELECT n FROM old", "1")
		w.Verify(lone)
	})
}

// A linked server that cannot start ends its process once. After that the node stays, and tells why.
func TestLinkedServerThatCannotStart(t *testing.T) {
	c := newCluster(t, true)
	c.env = []string{"AIONDB_PGWIRE_MAX_CONNECTIONS=many", "AIONDB_HA_CLUSTER_NODES=" + c.Node(1).Addr}
	c.must(c.Start(1))
	if err := c.WaitExit(c.ctx(), 1); fmt.Sprint(err) != "exit status 1" {
		t.Fatal(err)
	}
	c.Excuse(1)
	c.must(c.Start(1))
	c.must(c.Wait(c.ctx(), "the cause", func(all []localcluster.Status) bool {
		return len(all) == 1 && strings.Contains(fmt.Sprint(all[0].Warnings), "AIONDB_PGWIRE_MAX_CONNECTIONS")
	}))
	resp, err := http.Get("http://" + c.Node(1).APIAddr + "/primary")
	c.must(err)
	if resp.Body.Close(); resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("/primary: %s", resp.Status)
	}
}

func TestLinkedRefusals(t *testing.T) {
	c := newCluster(t, true)
	bin, _ := linkedServer(t)
	for want, args := range map[string][]string{
		"--ephemeral":            {"--ephemeral"},
		"AIONDB_STORAGE_BACKEND": {"--storage-backend", "lsm"},
		`"--data-dir"`:           {"--data-dir"},
		"dm-crypt":               {"--data-dir", "/dev/shm/none"},
	} {
		run(t, 1, want, append(c.Environ(1), "AIONDB_HA_DATA_DIR=/dev/shm/none"), append([]string{bin}, args...)...)
	}
}

func TestAionDBDemo(t *testing.T) {
	run(t, 0, `"lost_writes":0`, nil, tool(t), "demo", "--engine", "aiondb", "--aiondb-bin", Server(t), "--json")
}

// A primary that has handed over may have nothing of the next epoch in its log.
func TestFormerPrimaryIsNotReleased(t *testing.T) {
	c := newCluster(t, false)
	c.must(c.StartAll())
	Connect(t, c.hosts())
	former := c.primary()
	c.terminate(former)
	Connect(t, c.hosts()).Do("CREATE TABLE later (n INT)")
	c.Shutdown(true)
	run(t, 1, "--force", nil, tool(t), "release", c.Node(former).DataDir)
}
