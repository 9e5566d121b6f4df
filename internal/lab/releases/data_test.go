package releases

import (
	"flag"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

var record = flag.String("record", "", "let this release write its fixtures")

// pairs are in each fixture three times: as rows, as keys and as settings.
var pairs = map[string]string{"plain": "value", "Zoë 東京": "<\"two\">\nlines", "long": strings.Repeat("0123", 500)}

// writeFixtures lets three nodes of a release write in two epochs, kills them, and packs their directories.
func writeFixtures(t *testing.T, release string) {
	program := binary(t, release)
	c := newCluster(t, localcluster.Config{Binary: program})
	primary := start(t, c)
	cli := client(t, primary)
	check(t, c.Write(soon(t), primary.ID, "plain", "overwritten"))
	cli.run(program, "switchover")
	primary = settle(t, c)
	for key, value := range pairs {
		check(t, c.Write(soon(t), primary.ID, url.PathEscape(key), value))
		cli.run(program, "kv", "put", key, value)
		cli.run(program, "config", "set", key, value)
	}
	for _, line := range []string{"shard assign 7 0 1", "shard assign 7 1 1", "shard transfer 7 1 1 3"} {
		cli.run(program, strings.Fields(line)...)
	}
	if release != first { // a restore leaves a KvBatch in the log
		cli.run(program, "snapshot", "save", "testdata/"+release+".backup")
		cli.run(program, "kv", "del", "plain")
		cli.run(program, "snapshot", "restore", "testdata/"+release+".backup")
	}
	cli.run(program, "kv", "put", "deleted", "x")
	cli.run(program, "kv", "del", "deleted")
	args := []string{"czf", "testdata/" + release + ".tar.gz", "--exclude=*.lock", "-C", c.Dir()}
	for _, n := range c.Nodes() {
		check(t, c.Kill(n.ID))
		args = append(args, filepath.Base(n.DataDir))
	}
	cli.run("tar", args...)
}

// checkState compares the keys, settings and shards with those of writeFixtures.
func checkState(t *testing.T, c *localcluster.Cluster, n localcluster.Node) {
	t.Helper()
	api := c.API(n.ID)
	for key, want := range pairs {
		for _, kind := range []string{"kv", "config"} {
			if got := client(t, n).run(binary(t, checkout), kind, "get", key); got != want {
				t.Errorf("node %d: %s get %s: %q, want %q", n.ID, kind, key, got, want)
			}
		}
	}
	if keys, err := api.List(soon(t), ""); err != nil || len(keys.Entries) != len(pairs) {
		t.Errorf("node %d: keys %v, %v", n.ID, keys, err)
	}
	list, err := api.Shards(soon(t))
	shards := ""
	for _, s := range list.Shards {
		shards += fmt.Sprintf("%d/%d:%d ", s.TableID, s.ShardID, s.NodeID)
	}
	if shards != "7/0:1 7/1:3 " {
		t.Errorf("node %d: shards %s, %v", n.ID, shards, err)
	}
}

func TestDirectoriesOfReleasesOpen(t *testing.T) {
	each(t, releases, func(t *testing.T, release string) {
		if *record == release {
			writeFixtures(t, release)
		}
		c := newCluster(t, localcluster.Config{Binary: binary(t, checkout)})
		in(t, "").run("tar", "xzof", "testdata/"+release+".tar.gz", "-C", c.Dir())
		primary := start(t, c)
		check(t, c.Write(soon(t), primary.ID, "new", "row"))
		want := maps.Clone(pairs)
		want["new"] = "row"
		check(t, c.Kill(primary.ID))
		settle(t, c)
		check(t, c.Start(primary.ID))
		settle(t, c)
		for _, n := range c.Nodes() {
			checkState(t, c, n)
			eventually(t, func() error {
				if rows, err := c.DumpStale(soon(t), n.ID); !maps.Equal(rows, want) {
					return fmt.Errorf("node %d has the rows %q: %w", n.ID, rows, err)
				}
				return nil
			})
		}
	})
}

func TestBackupsOfReleasesRestore(t *testing.T) {
	each(t, releases[1:], func(t *testing.T, release string) {
		c := newCluster(t, localcluster.Config{Binary: binary(t, checkout)})
		primary := start(t, c)
		eventually(t, func() error { // shards need registered nodes
			nodes, err := c.API(primary.ID).Nodes(soon(t))
			for _, n := range nodes {
				if n.DatabaseAddress == "" {
					return fmt.Errorf("node %d is not registered", n.NodeID)
				}
			}
			return err
		})
		client(t, primary).run(binary(t, checkout), "snapshot", "restore", "testdata/"+release+".backup")
		checkState(t, c, primary)
		if strings.Contains(read(t, primary.StateDir(), "raft_log.jsonl"), `{"KvBatch"`) {
			t.Error("the restore wrote a KvBatch, which AionDB cannot read")
		}
	})
}

func TestFirstReleaseRefusesAMigratedDirectory(t *testing.T) {
	program, install := switchable(t, first)
	c := newCluster(t, localcluster.Config{Nodes: 1, Binary: program})
	for _, next := range []string{checkout, first} {
		start(t, c)
		check(t, c.Kill(1))
		install(next)
	}
	check(t, c.Start(1))
	if _, err := c.WaitPrimary(soon(t), 0); err == nil {
		t.Error("it serves without its rows")
	}
}

// switchable returns a link to the program of a version, and a function that changes the version.
func switchable(t *testing.T, version string) (link string, install func(version string)) {
	link = filepath.Join(t.TempDir(), "aiondb-ha")
	install = func(version string) { in(t, "").run("ln", "-sf", binary(t, version), link) }
	install(version)
	return link, install
}

// The servers of a release are upgraded one at a time while clients insert rows.
func TestPostgresOfReleasesUpgrades(t *testing.T) {
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	check(t, os.Chmod(scratch, 0o711)) // the servers run as another user than root
	each(t, releases[1:], func(t *testing.T, release string) {
		program, install := switchable(t, release)
		c := newCluster(t, localcluster.Config{Binary: program, Engine: engines.Postgres})
		start(t, c)
		install(checkout)
		load, err := c.NewLoad(localcluster.LoadConfig{Writers: 1})
		check(t, err)
		defer load.Close()
		check(t, load.WaitAcks(soon(t), 20))
		for _, n := range c.Nodes() {
			_, err := c.Terminate(n.ID, patience)
			check(t, err)
			check(t, c.Start(n.ID))
			settle(t, c)
			check(t, load.WaitAcks(soon(t), 20))
		}
		check(t, load.Close())
		rows, _, err := c.DumpPrimary(soon(t), 0)
		check(t, err)
		if lost := localcluster.LostWrites(load.Acks(), rows, nil); len(lost) > 0 {
			t.Errorf("%d of %d rows are lost, the first: %v", len(lost), load.Acked(), lost[0])
		}
	})
}
