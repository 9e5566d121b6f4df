package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// controlled returns what commands can change, as a node knows it after a read with a quorum.
func controlled(t *testing.T, c *localcluster.Cluster, id protocol.NodeID) string {
	t.Helper()
	ctx, client := t.Context(), c.API(id)
	keys, noKeys := client.List(ctx, "dry")
	settings, noSettings := client.Settings(ctx, "")
	shards, noShards := client.Shards(ctx)
	s, noStatus := client.Status(ctx)
	text, err := json.Marshal([]any{keys.Entries, settings.Settings, shards.Shards, s.Rules, s.Timing.Timing, s.Primary,
		s.Quorum.Voters, len(s.Replicas), s.Move})
	if err := errors.Join(noKeys, noSettings, noShards, noStatus, err); err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// says runs a command line at a node, and checks its exit status and a part of its output.
func says(t *testing.T, n localcluster.Node, line string, code int, want string) {
	t.Helper()
	if r := cli(t, n, strings.Fields(line)...); r.code != code || !strings.Contains(r.stdout+r.stderr, want) {
		t.Fatalf("%s: exit %d, want %d and %q:\n%s%s", line, r.code, code, want, r.stdout, r.stderr)
	}
}

func TestDryRunAnswersAsTheRealCommand(t *testing.T) {
	n := startNodes(t, 3, patient...)
	n.makePrimary(1)
	// both runs a command at a replica, first dry. refusal is "" if it must pass.
	both := func(line, refusal string) {
		t.Helper()
		code, before := min(len(refusal), 1), controlled(t, n.Cluster, 2)
		says(t, n.Node(2), line+" --dry-run", code, cmp.Or(refusal, "would "))
		if after := controlled(t, n.Cluster, 2); after != before {
			t.Fatalf("%s --dry-run has changed\n%s to\n%s", line, before, after)
		}
		says(t, n.Node(2), line, code, refusal)
	}
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	says(t, n.Node(2), "snapshot save "+snapshot, 0, "")
	both("kv put dry a", "")
	both("kv del dry --if-revision 1", "revision")
	both("config set a b", "")
	says(t, n.Node(2), "snapshot restore --dry-run "+snapshot, 0, "with 1 changes")
	says(t, n.Node(2), "snapshot restore "+snapshot, 0, "with 1 changes")
	both("shard assign 7 0 9", "node 9")
	both("pause", "")
	both("resume", "")
	both("switchover --to 1", "already primary")
	both("failover --to 2", "primary")
	both("node discard 3", "no data that conflicts")
	both("node replace 3", "needs no replacement")
	both("move --to 1,2", "--yes")
	both("node remove 3", "--yes")
	n.Excuse(3)
	both("node remove 3 --yes", "")
	_ = n.Kill(3) // it may have ended by itself
	n.must(os.RemoveAll(n.Node(3).DataDir))
	n.Leave(3)
	settle(t, n.Cluster)

	// A node without a vote adds no risk to two voters.
	added, err := n.Join()
	n.must(err)
	await(t, "the new node answers", func() bool {
		return cli(t, n.Node(2), "node", "add", "--replica", "--yes", "--dry-run", added.Addr).code == 0
	})
	both("node drain 1", "")
	both("node add --replica "+added.Addr, "")
	says(t, n.Node(2), "node remove 4 --dry-run", 0, "would remove")
}

// checkDryRunsBesideOldNodes needs a cluster in which only node 1 is new, and is not primary.
func checkDryRunsBesideOldNodes(t *testing.T, c *localcluster.Cluster, old string) {
	before := controlled(t, c, 1)
	help, err := exec.Command(old, "help").Output()
	if err != nil {
		t.Fatal(err)
	}
	lacksMove := !strings.Contains(string(help), "\n  move ")
	for _, line := range []string{"switchover --to 1", "switchover", "pause", "node drain 2", "node drain 3",
		"node remove 3 --yes", "move --to 1,2 --yes", "timing reset 3s", "kv put dry a", "config set a b"} {
		if lacksMove && strings.HasPrefix(line, "move ") {
			says(t, c.Node(1), line+" --dry-run", 1, "upgrade it")
			continue
		}
		says(t, c.Node(1), line+" --dry-run", 0, "would ")
		if r := cli(t, c.Node(2), strings.Fields(line+" --dry-run")...); !strings.HasPrefix(r.stdout, "would ") &&
			!strings.Contains(r.stderr, "a release without dry runs") {
			t.Errorf("%s at an old node: %+v", line, r)
		}
	}
	if after := controlled(t, c, 1); after != before {
		t.Fatalf("dry runs have changed\n%s to\n%s", before, after)
	}
}

func TestPostgresCommandsAndOperations(t *testing.T) {
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	n := startPostgres(t, patient)
	primary := n.Node(n.whole())
	needed, stuck := n.Node(primary.ID%3+1), n.Node((primary.ID+1)%3+1)
	recopy := func(node localcluster.Node, flags ...string) result { // the settings of the node name the directory
		return run(t, n.Environ(node.ID), append([]string{"postgres", "recopy"}, flags...)...)
	}
	const started = "SELECT pg_postmaster_start_time()"
	before := fmt.Sprint(n.sql(primary.ID, started), n.sql(needed.ID, started), controlled(t, n.Cluster, primary.ID))
	says(t, needed, "postgres restart --dry-run "+needed.DataDir, 0, fmt.Sprintf(" %d\n", primary.ID))
	says(t, needed, "postgres set work_mem=64MB --dry-run", 0, "would set")
	says(t, needed, "postgres set work_mem=much --dry-run", 1, "work_mem")
	says(t, needed, "config set work_mem 64MB --dry-run", 0, "PostgreSQL will not see this")
	if a, b := recopy(needed, "--dry-run"), recopy(primary, "--dry-run"); a.code != 0 || b.code != 1 {
		t.Errorf("a dry recopy of a replica: %+v; of the primary: %+v", a, b)
	}
	after := fmt.Sprint(n.sql(primary.ID, started), n.sql(needed.ID, started), controlled(t, n.Cluster, primary.ID))
	if shown := cli(t, needed, "status").stdout; after != before || strings.Contains(shown, "; step: ") {
		t.Fatalf("dry runs have changed\n%s to\n%s\n%s", before, after, shown)
	}
	for _, command := range []string{"doctor", "release"} {
		if r := run(t, os.Environ(), command, needed.DataDir); !strings.Contains(r.oneLine(t), "is for AionDB") {
			t.Errorf("%s: %+v", command, r)
		}
	}
	for _, line := range []string{"status", "events", "events --failover"} {
		shown := cli(t, primary, strings.Fields(line)...).stdout
		if all := regexp.MustCompile(`timeline \d+, LSN \w+/\w+`).FindAllString(shown, -1); len(all) == 0 ||
			len(all) != strings.Count(shown, "LSN ") {
			t.Errorf("%s has no position, or one in another form:\n%s", line, shown)
		}
	}

	// While one replica receives nothing, commits need the other.
	var receiver []string
	for _, id := range []protocol.NodeID{needed.ID, stuck.ID} { // between two streams, a replica restarts without asking
		n.until("a direct stream", func() bool {
			s, err := n.Status(t.Context(), id)
			receiver, _ = n.ask(id, "SELECT pid FROM pg_stat_wal_receiver")
			return err == nil && s.Condition.Stream == "direct" && len(receiver) == 1
		})
	}
	pid, err := strconv.Atoi(receiver[0])
	n.must(err)
	n.must(syscall.Kill(pid, syscall.SIGSTOP))
	n.must(errors.Join(n.Pause(stuck.ID), n.load.WaitAcks(within(t, patience), 100)))
	waits := func(what string) bool {
		want := fmt.Sprintf("node %d %s; step: queued; waiting: commits need this replica", needed.ID, what)
		return strings.Contains(cli(t, primary, "status").stdout, want)
	}
	restarted := make(chan error, 1)
	restart := func() { restarted <- postgres.Restart(t.Context(), needed.PostgresDir(), needed.ID) }
	go restart()
	n.until("a queued restart", func() bool {
		if len(restarted) > 0 { // it gives up after some seconds, in which a busy machine may show no status
			if err := <-restarted; err == nil || !strings.Contains(err.Error(), "was not restarted") {
				t.Fatalf("the restart has not waited for its turn: %v", err)
			}
			go restart()
		}
		return waits("restarts its database")
	})
	if r := recopy(needed, "--json"); r.code != 0 || !json.Valid([]byte(r.stdout)) {
		t.Fatalf("recopy: %+v", r)
	}
	n.until("a queued copy", func() bool { return waits("copies the database") })
	n.must(errors.Join(syscall.Kill(pid, syscall.SIGCONT), n.Resume(stuck.ID), n.load.Close()))
	<-restarted // it may have given up
	n.until("the end of the operations", func() bool {
		s, err := n.API(primary.ID).Status(t.Context())
		return err == nil && len(s.Operations) == 0
	})
}

// checkDryOrders sends dry runs to a replica of an earlier release, directly and through a new node.
func checkDryOrders(n *postgresNodes, via, old localcluster.Node) {
	const started = "SELECT pg_postmaster_start_time()"
	ctx, before := dry.With(n.t.Context()), n.sql(old.ID, started)[0]
	for _, err := range []error{postgres.Recopy(ctx, old.PostgresDir()), postgres.Restart(ctx, old.PostgresDir(), old.ID),
		postgres.Restart(ctx, via.PostgresDir(), old.ID)} {
		if err != nil && !strings.HasSuffix(err.Error(), "upgrade it") || n.sql(old.ID, started)[0] != before {
			n.t.Errorf("a dry run has restarted the server, or ends with %v", err)
		}
	}
}
