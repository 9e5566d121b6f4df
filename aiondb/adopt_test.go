package aiondb

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
	"github.com/aiondb/aiondb-ha/protocol"
)

// alone runs statements on a lone server, kills it, and returns the rows of the last.
func alone(t *testing.T, dir string, statements ...string) []string {
	t.Helper()
	c, kill := aiontest.Lone(t, aiontest.Server(t), dir)
	defer kill()
	return c.Do(statements...)
}

// A snapshot by the process that created an edge label makes a lone server give wrong graph answers.
func TestAdoptionAndRelease(t *testing.T) {
	home := t.TempDir()
	lone, kill := aiontest.Lone(t, aiontest.Server(t), home, racedLogins)
	w := aiontest.StartWorkload(t, aiontest.ConnString(lone.Conn().RemoteAddr().String()))
	w.Progress(0)
	w.Stop()
	lone.Do("CHECKPOINT")
	w.Verify(lone)
	g := newGroup(t, 3)
	g.tune = func(c *Config) { c.Adopt = map[protocol.NodeID]string{1: home}[c.NodeID] }
	if runtime.GOOS == "linux" {
		wantError(t, g.TryStart(1), "stop that server")
	} else {
		t.Log("left out: only Linux shows that a server has the files open")
	}
	kill()
	g.Start(1, 2, 3)
	w.Verify(g.promote(g.Fence()))
	g.Level(1, 2, 3)
	g.Stop(1, 2, 3)

	_, err := Release(g.Dir(2), t.TempDir(), false)
	wantError(t, err, "not the last primary")
	_, err = Release(g.Dir(2), home, true)
	wantError(t, err, "already has a database")
	r, err := Release(g.Dir(1), home, false)
	if owner, _ := Owner(home); err != nil || owner != "" || !HasDatabase(r.Before) {
		t.Fatalf("%+v, %v, owner %q", r, err, owner)
	}
	_, err = Release(g.Dir(1), home, true)
	wantError(t, err, "already has a database")
	wantError(t, g.TryStart(1), "was released")
	lone, _ = aiontest.Lone(t, aiontest.Server(t), home)
	w.Verify(lone)
}

func TestChangesFromOutsideAreKept(t *testing.T) {
	g, home := newGroup(t, 1), t.TempDir()
	alone(t, home, table)
	g.tune = func(c *Config) { c.Adopt = map[protocol.NodeID]string{1: home}[c.NodeID] }
	g.Start(1, 2)
	g.promote(1).Do(insert(1, 1))
	g.Level(1, 2)
	g.Stop(1)

	alone(t, home, insert(2, 1))
	wantError(t, g.TryStart(1), "changed outside the cluster")
	g.Must(os.Remove(filepath.Join(home, markerName)))
	wantError(t, g.TryStart(1), "two different databases")

	files := filepath.Join(g.Dir(2), "files")
	alone(t, files, insert(3, 1))
	g.await("the fault", func() bool { return strings.HasPrefix(g.DBs[2].Condition().Fault, "the files of the database") })
	_, err := g.DBs[2].Position(t.Context())
	wantError(t, err, files)
	g.Stop(2)
	wantError(t, g.TryStart(2), "changed outside the cluster")
	got := append(alone(t, home, "SELECT n FROM t"), alone(t, files, "SELECT n FROM t")...)
	if fmt.Sprint(got) != "[2 1 3]" {
		t.Errorf("kept: %v", got)
	}
}

func TestTwoAdoptedDatabases(t *testing.T) {
	g, one, other := newGroup(t, 3), t.TempDir(), t.TempDir()
	alone(t, one, table)
	alone(t, other, table, insert(2, 1))
	same := t.TempDir()
	g.Must(os.CopyFS(same, os.DirFS(one)))
	g.tune = func(c *Config) { c.Adopt = []string{one, same, other}[c.NodeID-1] }
	g.Start(1, 2, 3)
	g.promote(1).Do(insert(1, 1))
	g.awaitCondition(3, "another database")
	g.Must(g.DBs[3].Discard(t.Context()))
	g.Level(1, 2, 3)

	g.Stop(2)
	g.Must(os.RemoveAll(g.Dir(2)))
	wantError(t, g.TryStart(2), "out of date")
}

func TestUnknownLogVersion(t *testing.T) {
	g, home := newGroup(t, 1), t.TempDir()
	alone(t, home, table)
	path := filepath.Join(home, format.Rows.Segment(1))
	segment, err := os.ReadFile(path)
	g.Must(err)
	segment[8] = 4
	g.Must(os.WriteFile(path, segment, 0o600))
	g.tune = func(c *Config) { c.Adopt = home }
	wantError(t, g.TryStart(1), "unknown log version 4")
	if exists(filepath.Join(home, markerName)) || exists(g.Dir(1)) {
		t.Error("the refusal has left something behind")
	}
}

func TestLoneServerInThePlaceOfTheNode(t *testing.T) {
	for _, name := range []string{"", serverName} {
		g := newGroup(t, 1)
		dir := filepath.Join(g.Dir(1), name)
		alone(t, dir, table, insert(1, 1))
		wantError(t, g.TryStart(1), "--aiondb-adopt")
		if got := alone(t, dir, "SELECT n FROM t"); len(got) != 1 {
			t.Errorf("kept: %v", got)
		}
	}
}
