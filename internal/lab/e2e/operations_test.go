package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// section returns a section of the manual. Each of the pairs old, new replaces what belongs to the reader's
// machines.
func section(t *testing.T, name string, replace ...string) string {
	t.Helper()
	pages, _ := filepath.Glob("../../../docs/*/*.md")
	var found []string
	for _, page := range pages {
		raw, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		if _, text, has := strings.Cut(string(raw), "# "+name+"\n"); has {
			found = append(found, text)
		}
	}
	if len(found) != 1 {
		t.Fatalf("the manual has %d sections %q, want one", len(found), name)
	}
	text, _, _ := strings.Cut(found[0], "\n## ")
	return strings.NewReplacer(replace...).Replace(strings.ReplaceAll(text, "\\\n", " "))
}

// guide returns the commands in a section, without the name of the program.
func guide(t *testing.T, name string, replace ...string) (all [][]string) {
	t.Helper()
	for line := range strings.Lines(section(t, name, replace...)) {
		line = strings.NewReplacer("sudo -u aiondb-ha ", "", "sudo ", "").Replace(line)
		if command, is := strings.CutPrefix(line, "    aiondb-ha "); is {
			command, _, _ = strings.Cut(command, " # ")
			all = append(all, strings.Fields(command))
		}
	}
	return all
}

// configFile writes the config file in a section to a file, and returns its path.
func configFile(t *testing.T, name string, replace ...string) string {
	t.Helper()
	_, text, _ := strings.Cut(section(t, name, replace...), "\n    {\n")
	text, _, found := strings.Cut(text, "\n    }\n")
	if !found {
		t.Fatalf("the section %q has no config file", name)
	}
	path := filepath.Join(t.TempDir(), "config.json")
	if err := os.WriteFile(path, []byte("{"+text+"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// isolated runs a script of the guide in a network of its own, so with the ports and addresses that the guide names.
// In the script, status waits for one of the primaries in $who. All processes end with the script.
func isolated(t *testing.T, script string) (output string) {
	t.Helper()
	sh := func(script string) *exec.Cmd {
		cmd := exec.CommandContext(within(t, time.Minute), "unshare", "--map-root-user", "--net", "--pid", "--fork",
			"--kill-child", "bash", "-ec", "ip link set lo up; ip address add 10.0.0.1 dev lo\n"+script)
		cmd.Dir = t.TempDir()
		cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
		return cmd
	}
	if out, err := sh("").CombinedOutput(); err != nil {
		t.Skipf("no network namespaces here: %v %s", err, out)
	}
	out, err := sh(`set -m; who=123
		status() { until aiondb-ha status "$@" | grep "^primary *node [$who]"; do sleep 0.1; done; }
		` + script).CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return string(out)
}

// The trial of the guide runs as it is written.
func TestTrial(t *testing.T) {
	var script string
	for line := range strings.Lines(section(t, "A trial on one machine", "aiondb-ha status", "status",
		"rm pid$primary", "rm pid$primary; who=$(echo 123 | tr -d $primary)")) {
		if command, is := strings.CutPrefix(line, "    "); is {
			script += command
		}
	}
	out := isolated(t, script+"wait\n")
	epochs := regexp.MustCompile(`(?m)^primary .* epoch (\d+)$`).FindAllStringSubmatch(out, -1)
	if len(epochs) != 2 || epochs[0][1] == epochs[1][1] {
		t.Errorf("the trial does not show a failover:\n%s", out)
	}
}

// A node gets the settings of the guide for access from other machines, and clients use it by the commands there.
func TestAccess(t *testing.T) {
	dir := t.TempDir()
	var commands [2]string // before and after the start of the node
	var settings string
	local := []string{"aiondb-ha status", "status", "sudo ", "", "chown aiondb-ha", "chown root", "/etc/aiondb-ha", dir}
	text := section(t, "Open the API without setup", local...) + section(t, "Access from other machines", local...)
	for line := range strings.Lines(text) {
		line, is := strings.CutPrefix(line, "    ")
		switch {
		case strings.HasPrefix(line, `"`):
			settings += line
		case is && settings == "":
			commands[0] += line
		case is:
			commands[1] += line
		}
	}
	config := fmt.Sprintf(`{"node_id": 1, "cluster_nodes": "10.0.0.1:7600", "auth_token_file": "%s/secret",
		"data_dir": "%s", %s}`, dir, dir, settings)
	if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	out := isolated(t, "aiondb-ha token -o "+dir+"/secret\n"+commands[0]+
		"export AIONDB_HA_CONFIG="+dir+"/config.json; aiondb-ha serve 2>log &\n"+commands[1])
	if strings.Count(out, "primary ") != 2 {
		t.Errorf("the node does not answer twice:\n%s", out)
	}
}

// voters returns the voters that a node knows.
func (n *nodes) voters(id protocol.NodeID) (ids []protocol.NodeID) {
	all, err := n.API(id).Nodes(within(n.t, patience))
	if err != nil {
		return nil
	}
	for _, node := range all {
		if node.Voter {
			ids = append(ids, node.NodeID)
		}
	}
	return ids
}

// The commands of the guide add a fourth node to a running cluster, and drain and remove the first one, which is
// primary. Then all addresses change at once. No write is lost.
func TestAddAndRemoveNodes(t *testing.T) {
	slow(t)
	n := &nodes{t: t, settings: map[protocol.NodeID][]string{}}
	n.Cluster = newClusterWith(t, localcluster.Config{Nodes: 4, Env: patient,
		NodeEnv: func(node localcluster.Node) []string { return n.settings[node.ID] }})
	first := strings.Join([]string{n.Node(1).Addr, n.Node(2).Addr, n.Node(3).Addr}, ",")
	for id := protocol.NodeID(1); id <= 3; id++ {
		n.settings[id] = []string{"AIONDB_HA_CLUSTER_NODES=" + first}
		n.must(n.Start(id))
	}
	const keys = 20
	for i := range keys {
		await(t, "a write is acknowledged", func() bool {
			r, err := n.ask(within(t, patience), n.primary(), http.MethodPut, fmt.Sprintf("/v1/data/key-%d", i), "value")
			return err == nil && r.counts()
		})
	}
	await(t, "node 1 is primary", func() bool { _ = n.Switchover(t.Context(), 1, 1); return n.primary() == 1 })

	const chapter = "Add a node without setup"
	machines := []string{"10.0.0.1:7600", n.Node(1).Addr, "10.0.0.2:7600", n.Node(2).Addr, "10.0.0.4:7600", n.Node(4).Addr,
		"/etc/aiondb-ha/secret", n.SecretPath(), "/var/lib/aiondb-ha", n.Node(4).DataDir}
	n.settings[4] = []string{"AIONDB_HA_CONFIG=" + configFile(t, chapter, machines...), "AIONDB_HA_CLUSTER_NODES=",
		"AIONDB_HA_NODE_ID=", "AIONDB_HA_AUTH_TOKEN_FILE=", "AIONDB_HA_DATA_DIR="}
	n.must(n.Start(4))
	await(t, "node 4 answers", func() bool { _, err := n.Status(t.Context(), 4); return err == nil })
	for _, command := range slices.Concat(guide(t, chapter, machines...), guide(t, "Keep a node from being primary"),
		guide(t, "Remove a node")) {
		if r := cli(t, n.Node(2), command...); r.code != 0 {
			t.Fatalf("aiondb-ha %s: status %d: %s", strings.Join(command, " "), r.code, r.stderr)
		}
		switch command[1] {
		case "add":
			await(t, "node 4 votes", func() bool { return slices.Equal(n.voters(2), []protocol.NodeID{1, 2, 3, 4}) })
		case "drain":
			if n.primary() == 1 {
				t.Error("node 1 is drained and still primary")
			}
		}
	}
	if voters := n.voters(2); !slices.Equal(voters, []protocol.NodeID{2, 3, 4}) {
		t.Fatalf("the voters are %v", voters)
	}
	await(t, "node 1 leaves", func() bool {
		s, err := n.API(1).Status(t.Context())
		return err == nil && strings.Contains(s.Blocked, "removed")
	})
	n.Excuse(1)
	n.must(n.Kill(1))

	moved := strings.NewReplacer("127.0.0.1", "127.0.0.2")
	for id := protocol.NodeID(2); id <= 4; id++ {
		n.must(n.Kill(id))
		n.settings[id] = []string{"AIONDB_HA_CLUSTER_NODES=" + moved.Replace(first),
			"AIONDB_HA_DATA_ADDR=" + moved.Replace(n.Node(id).WALAddr)}
	}
	n.settings[4] = append(n.settings[4], "AIONDB_HA_CLUSTER_NODES=", "AIONDB_HA_JOIN="+moved.Replace(n.Node(3).Addr),
		"AIONDB_HA_ADVERTISE_ADDR="+moved.Replace(n.Node(4).Addr))
	for id := protocol.NodeID(2); id <= 4; id++ {
		n.must(n.Start(id))
	}
	await(t, "the nodes find each other at their new addresses", func() bool {
		s, err := n.API(4).Status(t.Context())
		return err == nil && s.Primary != protocol.NoNode && s.Quorum.Reachable == 3
	})
	data, err := n.Dump(within(t, patience), n.primary())
	n.must(err)
	for i := range keys {
		if key := fmt.Sprintf("key-%d", i); data[key] != "value" {
			t.Errorf("%s is lost", key)
		}
	}
	n.putKey(4, "after", "value")

	// Nodes register their new addresses only when there is a leader, and recover reads them from node 3's log.
	await(t, "node 3 has the new addresses of all nodes", func() bool {
		all, err := n.API(3).Nodes(t.Context())
		return err == nil && len(slices.DeleteFunc(all, func(node api.NodeInfo) bool {
			return node.DatabaseAddress != moved.Replace(n.Node(node.NodeID).WALAddr)
		})) == 3
	})
	n.must(n.Kill(3))
	r := run(t, os.Environ(), "recover", n.Node(3).StateDir())
	n.must(n.Start(3))
	running := fmt.Sprintf("nodes 2 (%s), 4 (%s)", moved.Replace(n.Node(2).Addr), moved.Replace(n.Node(4).Addr))
	if !strings.Contains(r.stdout, running) {
		t.Errorf("a recovery does not find the %s:\n%s%s", running, r.stdout, r.stderr)
	}
}

// The commands of the guide save the replicated state, and restore it into the same cluster and into a new one.
func TestBackup(t *testing.T) {
	const keys = 50
	path := filepath.Join(t.TempDir(), "backup.txt")
	steps := guide(t, "Back up and restore the metadata", "backup.txt", path)
	if len(steps) != 3 {
		t.Fatalf("the guide has %d commands, want 3", len(steps))
	}
	n := startNodes(t, 1)
	execute := func(n *nodes, step []string) {
		t.Helper()
		r := run(t, append(ownerEnviron(n.Node(1)), "AIONDB_HA_API_ADDR="+n.Node(1).APIAddr), step...)
		if r.code != 0 || r.stdout == "" {
			t.Fatalf("aiondb-ha %s: status %d: %s", strings.Join(step, " "), r.code, r.stderr)
		}
	}
	for i := range keys {
		n.putKey(1, fmt.Sprintf("key-%d", i), "value")
	}
	execute(n, steps[0])
	execute(n, steps[1])
	n.putKey(1, "key-1", "changed")
	n.putKey(1, "more", "value")
	for _, n := range []*nodes{n, startNodes(t, 1)} {
		execute(n, steps[2])
		list, err := n.API(1).List(t.Context(), "", api.Limit(keys+1))
		n.must(err)
		for _, e := range list.Entries {
			if string(e.Value) != "value" || !strings.HasPrefix(string(e.Key), "key-") {
				t.Errorf("%s is %q", e.Key, e.Value)
			}
		}
		if len(list.Entries) != keys {
			t.Errorf("%d keys, want %d", len(list.Entries), keys)
		}
	}
}

// Two of three nodes are lost, and the third one goes on by the commands of the guide. Every acknowledged write is
// there. Then the lost nodes run again, as a majority of the old cluster, and acknowledge nothing.
func TestRecover(t *testing.T) {
	slow(t)
	const bound = 10 * time.Second // from the command to the first write
	n := startNodes(t, 3)
	write := func(id protocol.NodeID, key string) bool {
		r, err := n.ask(within(t, patience), id, http.MethodPut, "/v1/data/"+key+"?timeout=1s", "value")
		return err == nil && r.counts()
	}
	await(t, "a write", func() bool { return write(n.primary(), "before") })
	settle(t, n.Cluster)
	if r := run(t, os.Environ(), "recover", n.Node(3).StateDir(), "--yes"); r.code != 1 {
		t.Errorf("recovered a running node: status %d: %s", r.code, r.stdout)
	}
	n.must(n.Kill(3))
	if r := run(t, os.Environ(), "recover", n.Node(3).StateDir(), "--yes"); r.code != 1 ||
		!strings.Contains(r.stderr, "majority") {
		t.Errorf("recovered a node of a cluster that has a majority: status %d: %s", r.code, r.stderr)
	}
	n.must(n.Kill(1))
	n.must(n.Kill(2))
	began := time.Now()
	for _, command := range guide(t, "Last resort: recover one stopped node", "/var/lib/aiondb-ha", n.Node(3).DataDir) {
		if r := run(t, os.Environ(), command...); r.code != 0 || !strings.Contains(r.stdout, "LSN") {
			t.Fatalf("aiondb-ha %s: status %d: %s", strings.Join(command, " "), r.code, r.stderr)
		}
	}
	n.must(n.Start(3))
	await(t, "node 3 acknowledges a write", func() bool { return write(3, "after") })
	if took := time.Since(began); took > bound {
		t.Errorf("the first write after %v, want at most %v", took, bound)
	}
	data, err := n.Dump(within(t, patience), 3)
	n.must(err)
	if data["before"] != "value" {
		t.Error("an acknowledged write is lost")
	}

	for id := protocol.NodeID(1); id <= 2; id++ {
		n.must(n.Start(id))
		n.Excuse(id) // it ends by itself if it hears of node 3 in time
	}
	for id := protocol.NodeID(1); id <= 2; id++ {
		await(t, "an old node leaves", func() bool {
			s, err := n.API(id).Status(t.Context())
			return !n.Running(id) || err == nil && strings.Contains(s.Blocked, "removed")
		})
		if write(id, "old") {
			t.Errorf("node %d of the old cluster acknowledges a write", id)
		}
	}
	if !write(3, "later") {
		t.Error("node 3 does not go on")
	}
}

// Two of three nodes have lost their disks and run again with empty directories. They are no majority, so the third one
// can go on alone. A second recovery does nothing.
func TestRecoverBesideEmptyNodes(t *testing.T) {
	slow(t)
	n := startNodes(t, 3)
	write := func(key string) bool {
		r, err := n.ask(within(t, patience), 3, http.MethodPut, "/v1/data/"+key+"?timeout=1s", "value")
		return err == nil && r.counts()
	}
	settle(t, n.Cluster)
	for id := protocol.NodeID(1); id <= 3; id++ {
		n.must(n.Kill(id))
	}
	for id := protocol.NodeID(1); id <= 2; id++ {
		n.must(os.RemoveAll(n.Node(id).DataDir))
		n.must(n.Start(id))
		n.Excuse(id)
		await(t, "an emptied node has started", func() bool {
			_, err := n.API(id).Status(within(t, patience))
			return err == nil
		})
	}
	environ := append(os.Environ(), "AIONDB_HA_AUTH_TOKEN_FILE="+n.SecretPath())
	for _, step := range []struct {
		environ []string
		code    int
		want    string
	}{
		{os.Environ(), 1, "--config"}, // without the secret they cannot be asked
		{environ, 0, "nodes 1, 2 are removed"},
		{environ, 1, "start it"},
	} {
		r := run(t, step.environ, "recover", n.Node(3).StateDir(), "--yes")
		if r.code != step.code || !strings.Contains(r.stdout+r.stderr, step.want) {
			t.Fatalf("status %d, want %d and %q: %s%s", r.code, step.code, step.want, r.stdout, r.stderr)
		}
	}
	n.must(n.Start(3))
	await(t, "node 3 acknowledges a write", func() bool { return write("after") })
}

// primary waits until there is a primary, and returns it.
func (n *nodes) primary() (id protocol.NodeID) {
	await(n.t, "there is a primary", func() bool {
		for _, node := range n.Nodes() {
			if s, err := n.Status(within(n.t, time.Second), node.ID); err == nil && s.Role == protocol.RolePrimary {
				id = node.ID
			}
		}
		return id != protocol.NoNode
	})
	return id
}
