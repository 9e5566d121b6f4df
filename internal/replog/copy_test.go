package replog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// compacted returns nodes 1 and 2 with logs that no longer have what the stopped node 3 needs, and the
// number of keys.
func compacted(t *testing.T) (g *group, n int) {
	g = newGroup(t, 3)
	g.tune = func(c *Config) { c.CompactBytes = 200 }
	g.start(1, 2, 3)
	g.promote(1, 1)
	g.follow(1, 1, 2, 3)
	g.put(1, "early", "v")
	g.level(1, 2, 3)
	g.stop(3)
	eventually(t, func() string {
		g.put(1, fmt.Sprint(n), "v")
		if n++; min(g.dbs[1].wal.firstLSN(), g.dbs[2].wal.firstLSN()) < 20 {
			return "a compaction"
		}
		return ""
	})
	return g, n
}

func (g *group) hasKeys(id protocol.NodeID, n int) {
	g.t.Helper()
	for i := range n {
		if _, err := g.dbs[id].lookUp(fmt.Sprint(i)); err != nil {
			g.t.Fatalf("key %d on node %d: %v", i, id, err)
		}
	}
}

func (g *group) awaitFault(id protocol.NodeID, want string) {
	g.t.Helper()
	eventually(g.t, func() string {
		if got := g.dbs[id].Condition().Fault + g.dbs[id].Status().Blocked; !strings.Contains(got, want) {
			return fmt.Sprintf("%q in %q", want, got)
		}
		return ""
	})
}

func TestLateAndNewReplicasGetACopy(t *testing.T) {
	g, n := compacted(t)
	if _, _, err := g.dbs[1].Committed(1); err != nil && !errors.Is(err, ErrCompacted) {
		t.Fatal(err)
	}
	g.start(3, 4)
	g.follow(1, 1, 3, 4)
	g.level(1, 2, 3, 4)
	g.stop(1, 2, 3, 4)
	g.start(2, 3, 4)
	g.promote(2, 3)
	g.follow(2, 3, 2, 4)
	g.level(3, 2, 4)
	for id, db := range g.dbs {
		g.hasKeys(id, n)
		if got, want := db.Contents().ID, g.dbs[2].Contents().ID; got != want || got == "" {
			t.Errorf("node %d has the identity %q, want %q", id, got, want)
		}
	}
}

// The position that a node has promised stays true, whatever arrives later.
func TestFenceStopsACopy(t *testing.T) {
	g, _ := compacted(t)
	g.start(3)
	db, before, ended := g.dbs[3], g.position(3), make(chan string, 1)
	db.cfg.Machine.(*keys).imported = func(c *Copy) {
		if p := db.Condition().Copy; p == nil || p.DoneBytes == 0 || p.DoneBytes != p.TotalBytes {
			t.Errorf("progress: %+v", p)
		}
		db.Fence(t.Context(), 2)
		c.Drop, c.Install = func() { ended <- "dropped" }, func() error { ended <- "installed"; return nil }
	}
	g.follow(1, 1, 3)
	if how := <-ended; how != "dropped" || g.position(3) != before {
		t.Fatalf("%s, at %v after %v", how, g.position(3), before)
	}
}

func TestCopyMustContinueTheLog(t *testing.T) {
	for _, wrong := range []protocol.Lineage{{{Epoch: 1, End: 1}}, {{Epoch: 1, End: 9}, {Epoch: 7, End: 99}}} {
		g, _ := compacted(t)
		g.start(3)
		g.dbs[3].cfg.Machine.(*keys).imported = func(c *Copy) { c.Lineage = wrong }
		g.follow(1, 1, 3)
		g.awaitFault(3, "does not continue")
	}
}

func TestCrashBetweenCopyAndLog(t *testing.T) {
	g, n := compacted(t)
	g.start(3)
	g.dbs[3].cfg.Machine.(*keys).imported = func(c *Copy) {
		install := c.Install
		c.Install = func() error { return errors.Join(install(), errors.New("crash")) }
	}
	g.follow(1, 1, 3)
	g.awaitFault(3, "crash")
	g.stop(3)
	g.start(3)
	g.follow(1, 1, 3)
	g.put(1, "late", "v")
	g.level(1, 3)
	g.hasKeys(3, n)
}

func TestCompactedLogNeedsItsMachine(t *testing.T) {
	g, _ := compacted(t)
	cfg := g.dbs[2].cfg
	g.stop(2)
	g.must(os.Remove(cfg.Machine.(*keys).path))
	if _, err := Open(cfg); !errors.Is(err, logstore.ErrCorrupt) {
		t.Fatal(err)
	}
}

func TestMachineWaitsForSpace(t *testing.T) {
	g := cluster(t, 3)
	k := g.dbs[2].cfg.Machine.(*keys)
	k.full.Store(true)
	g.put(1, "0", "v")
	g.awaitFault(2, "free space")
	if g.dbs[2].WriteInFlight().IsZero() {
		t.Error("the node could be promoted")
	}
	k.full.Store(false)
	g.level(1, 2)
	g.hasKeys(2, 1)
}

// Two databases can have the same positions, and the same last records.
func TestAnotherDatabaseIsKeptUntilItIsDiscarded(t *testing.T) {
	other := cluster(t, 1)
	other.put(1, "0", "unheard")
	other.stop(1)
	g := newGroup(t, 2)
	g.must(os.Rename(filepath.Join(other.dir, "1"), filepath.Join(g.dir, "2")))
	g.start(1, 2)
	g.promote(1, 1)
	g.putUnheard(1, "0")
	g.follow(1, 1, 2)
	g.awaitFault(2, "another database")
	if c, s := g.dbs[2].Contents(), g.dbs[1].Status(); c.Foreign == "" || s.CommitLSN != 0 {
		t.Fatalf("%+v, and it counts as a copy up to %d", c, s.CommitLSN)
	}
	g.must(g.dbs[2].Discard(g.ctx()))
	g.level(1, 2)
	g.hasKeys(2, 1)
	kept, _ := filepath.Glob(filepath.Join(g.dir, "2.discarded-*"))
	if end, err := End(kept[0], nil); err != nil || end.LSN != 2 {
		t.Errorf("kept up to %v, %v", end, err)
	}
}

func TestAnotherDatabaseWithoutAnIdentity(t *testing.T) {
	g, other := cluster(t, 1), cluster(t, 1)
	g.put(1, "ours", "v")
	other.put(1, "theirs", "v")
	other.stop(1)
	dir := filepath.Join(g.dir, "2")
	g.must(errors.Join(os.Rename(filepath.Join(other.dir, "1"), dir), os.Remove(filepath.Join(dir, identityName))))
	g.start(2)
	g.follow(1, 1, 2)
	g.awaitFault(2, "differ")
}

// A primary and a replica both keep what an absent member without a vote lacks, and give it up when that has it.
func TestLogIsKeptForAReplicaWithoutAVote(t *testing.T) {
	g := newGroup(t, 3)
	g.tune = func(c *Config) { c.CompactBytes = 200 }
	g.start(1, 2)
	var has atomic.Uint64
	has.Store(2)
	for _, db := range g.dbs {
		db.KeepLogFor(func() map[protocol.NodeID]protocol.LSN {
			return map[protocol.NodeID]protocol.LSN{4: protocol.LSN(has.Load())}
		})
	}
	g.promote(1, 1)
	g.follow(1, 1, 2)
	writeUntil := func(what string, is func(*DB) bool) {
		eventually(t, func() string {
			if g.put(1, "key", "v"); !is(g.dbs[1]) || !is(g.dbs[2]) {
				return what
			}
			return ""
		})
	}
	writeUntil("four saves", func(db *DB) bool {
		db.compaction.mu.Lock()
		defer db.compaction.mu.Unlock()
		if first := db.wal.firstLSN(); first > 3 {
			t.Fatalf("the log of node %d begins at %d", db.cfg.NodeID, first)
		}
		return len(db.compaction.saves) > 4
	})
	has.Store(uint64(g.position(1).LSN))
	writeUntil("a compaction", func(db *DB) bool { return db.wal.firstLSN() > 3 })
}
