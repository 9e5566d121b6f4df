package aiontest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// adoptee is a lone server until its first event, and the cluster that has adopted it from then on.
type adoptee struct {
	*cluster
	lone *loneServer // nil after the adoption
}

func (a *adoptee) hosts() string {
	if a.lone != nil {
		return a.lone.hosts()
	}
	return a.cluster.hosts()
}

func (a *adoptee) suffer(e event) error {
	if a.lone == nil {
		return a.cluster.suffer(e)
	}
	a.lone.stop()
	a.lone = nil
	if err := a.StartAll(); err != nil {
		return err
	}
	return a.awaitSession()
}

// A cluster gives the last answers of the lone server that it has adopted, and keeps them through a failover.
func TestDifferentialAdoption(t *testing.T) {
	for _, name := range []string{"supervised", "linked"} {
		t.Run(name, func(t *testing.T) {
			linked := name == "linked"
			needRealServer(t, linked)
			topics, unwanted := readTopics(t), regexp.MustCompile(*without)
			for i := range topics { // an adoption warns of overloads, and cannot know what was only in memory
				topics[i].kinds = slices.DeleteFunc(topics[i].kinds, func(k *kind) bool {
					return k.forgotten || strings.Contains(k.name, "overload") || unwanted.MatchString(k.name)
				})
			}
			var programs []*program
			for i := range map[bool]int{false: *seeds, true: (*seeds + 3) / 4}[linked] {
				programs = append(programs, generate(topics, *firstSeed+i, unwanted))
			}
			for group := range slices.Chunk(programs, *shared) {
				t.Run(fmt.Sprint(group[0].seed), func(t *testing.T) { adoptAfter(t, group, linked) })
			}
		})
	}
}

// adoptAfter runs the first phase of some programs on a lone server, and the second on the cluster that has adopted it.
func adoptAfter(t *testing.T, programs []*program, linked bool) {
	c := newCluster(t, linked)
	c.env = []string{shortLockWaits, "RUST_LOG=warn"}
	l := &loneServer{t: t, dir: c.Node(1).DataDir, addr: FreeAddr(t)}
	t.Cleanup(func() { l.stop() })
	c.must(l.start())
	tr := &trial{t: t, subject: &adoptee{c, l}, tally: newTally(), programs: programs, transcripts: map[int]string{},
		command: fmt.Sprintf("go test ./internal/lab/aiontest -run '%s$' -aiondb.seed=%d", t.Name(), programs[0].seed)}
	if tr.runPhase(0, checkpoint, false) {
		tr.runPhase(1, kill, true)
	}
	t.Log(tr.tally)
}

// The commands for a node's database work beside a running cluster, and say what they have not checked.
func TestBackupAndDoctor(t *testing.T) {
	bothForms(t, func(c *cluster, linked bool) {
		t, home, to := c.t, c.Node(1).DataDir, filepath.Join(c.t.TempDir(), "monday")
		c.env = []string{"AIONDB_HA_CLUSTER_NODES=" + c.Node(1).Addr}
		c.must(c.Start(1))
		Connect(t, c.hosts()).Do("CREATE TABLE t (n INT PRIMARY KEY)", "INSERT INTO t (n) VALUES (7)")
		env := Environ("AIONDB_HA_AIONDB_BIN=" + Server(t))
		doctors := [][]string{{tool(t), "doctor", home}}
		if linked {
			bin, library := linkedServer(t)
			env = append(env, library)
			doctors = [][]string{{bin, "doctor", "--data-dir", home}, {bin, "upgrade", "--data-dir", home}}
		} else {
			run(t, 1, "--unchecked", []string{}, tool(t), "backup", home, to)
			run(t, 0, "checked: a server has started", env, tool(t), "backup", home, to)
			run(t, 0, "is complete", env, tool(t), "doctor", to)
			lone, kill := Lone(t, Server(t), to)
			lone.Want("SELECT n FROM t", "7")
			kill()
		}
		for _, doctor := range doctors {
			run(t, 0, "server has started from the", env, doctor...)
			run(t, 1, "cannot use the database", append(env, "AIONDB_PGWIRE_MAX_CONNECTIONS=many"), doctor...)
		}
		c.terminate(1)
		c.must(c.Start(1))
		Connect(t, c.hosts()).Want("SELECT n FROM t", "7")
		c.terminate(1)

		segments, _ := filepath.Glob(filepath.Join(home, "aiondb", "files", "wal", "wal_*"))
		sound, err := os.ReadFile(segments[0])
		c.must(errors.Join(err, os.WriteFile(segments[0], fmt.Appendf(nil, "%s?%s", sound[:30], sound[31:]), 0o600)))
		for _, doctor := range doctors {
			run(t, 1, "were damaged", env, doctor...)
		}
		c.must(os.WriteFile(segments[0], sound, 0o600))

		aside, saved := filepath.Join(t.TempDir(), "aiondb.discarded-today"), to+"-aside"
		c.must(os.Rename(filepath.Join(home, "aiondb"), aside))
		run(t, 0, "was set aside", env, tool(t), "backup", aside, saved, "--unchecked")
		c.must(os.Rename(aside, filepath.Join(home, "aiondb")))
		c.must(os.Remove(filepath.Join(saved, "aiondb.storage")))
		run(t, 1, "aiondb.storage is missing", env, tool(t), "doctor", saved)

		run(t, 0, "NOT CHECKED", []string{}, tool(t), "release", home)
	})
}
