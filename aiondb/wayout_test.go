package aiondb

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// awaitLong is await for conditions that take several starts of a server.
func (g *group) awaitLong(what string, condition func() bool) {
	g.T.Helper()
	ctx, cancel := context.WithTimeout(g.T.Context(), 5*time.Minute)
	defer cancel()
	every(ctx, 5*time.Millisecond, func() {
		if condition() {
			what = ""
			cancel()
		}
	})
	if what != "" {
		g.T.Fatalf("still waiting for %s: %v", what, g.DBs[1].Condition())
	}
}

func (g *group) awaitWarning(text string) {
	g.T.Helper()
	g.awaitLong(text, func() bool { return strings.Contains(fmt.Sprint(g.DBs[1].Condition().Warnings), text) })
}

func (g *group) awaitCure() {
	g.T.Helper()
	g.awaitLong("a new mirror", func() bool { return g.DBs[1].way.warning() == "" })
}

// settle waits until the primary has had the trial that its definitions call for.
func (g *group) settle() {
	g.T.Helper()
	db := g.DBs[1]
	db.way.live.Store(nil)
	db.way.doubt.Store(true)
	g.awaitLong("a trial", func() bool { return db.way.live.Load() != nil })
}

// deepen makes a value of the table doc unreadable.
func deepen(c *aiontest.Client, key int) {
	for range 26 {
		c.Do("UPDATE doc SET value = " + strings.Repeat("jsonb_build_object('a', ", 5) + "value))))) WHERE key = " +
			fmt.Sprint(key))
	}
}

// A server logs a JSONB value of 128 levels, and cannot read it. Only the standby's server can notice that.
func TestWayOutOfAnUnreadableRecord(t *testing.T) {
	g := newGroup(t, 3)
	c := g.begin(1, 2)
	c.Do("CREATE TABLE doc (key INT, value JSONB)", "INSERT INTO doc (key, value) VALUES (1, '{}')", insert(1, 1))
	g.awaitLong("a warm standby", g.DBs[2].standby.loaded.Load)
	g.settle()
	deepen(c, 1)
	g.awaitWarning("no node can take over")
	g.awaitLong("a renewal", func() bool { return g.DBs[1].way.obstacle.Load() != "" || g.DBs[1].way.fault.Load() == nil })
	if g.DBs[1].way.fault.Load() == nil {
		t.Fatal("the mirror was replaced by rows from which no server starts")
	}
	g.awaitWarning("change the rows of the table ")
	c.Do("UPDATE doc SET value = '{}' WHERE key = 1", insert(2, 1))
	g.awaitCure()
	c.Do(insert(3, 1))
	g.awaitLong("a ready standby", func() bool {
		return g.DBs[2].Condition().Fault == "" && g.DBs[2].standby.loaded.Load()
	})
	g.Stop(1)
	g.Start(3)
	c = g.promote(2)
	c.Want("SELECT n FROM t", "1", "2", "3")
	c.Want("SELECT value FROM doc", "{}")
}

var dropColumn = []string{"CREATE TABLE u (id INT, a TEXT, b TEXT)", "INSERT INTO u (id, a, b) VALUES (1, 'a', 'b')",
	"ALTER TABLE u DROP COLUMN a", "INSERT INTO u (id, b) VALUES (2, 'c')"}

func TestWayOutAloneSavesADroppedColumnUnderLoad(t *testing.T) {
	g := newGroup(t, 3)
	g.tune = func(c *Config) { c.uncorrected, c.Environ = true, aiontest.Environ(racedLogins) }
	c := g.begin(1, 2)
	w := aiontest.StartWorkload(t, aiontest.ConnString(g.addrs...))
	w.Progress(0)
	w.Define(c, dropColumn...)
	began := time.Now()
	g.DBs[1].way.doubt.Store(true) // which only spares the pause between two trials
	g.awaitWarning("would be broken after a failover: its rows have more values")
	noticed := time.Since(began)
	g.awaitCure()
	t.Logf("noticed after %v, cured after %v", noticed, time.Since(began))
	w.Progress(0)
	w.Stop()
	g.Stop(1)
	g.Start(3)
	c = g.promote(2)
	c.Want("SELECT id, b FROM u", "1|b", "2|c")
	w.Verify(c)
}

func TestDefinitionsCallForATrial(t *testing.T) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.uncorrected = true }
	c, open := g.begin(1), g.connect()
	open.Do("BEGIN", insert(1, 1))
	c.Do(dropColumn...)
	g.awaitWarning("while a transaction is open")
	wantError(t, g.DBs[1].PrepareHandover(t.Context(), failover.Handover{}), "would be broken after a failover")
	open.Do("COMMIT")
	g.awaitCure()
	g.Must(g.DBs[1].PrepareHandover(t.Context(), failover.Handover{}))
	c = g.restart()
	c.Want("SELECT id, b FROM u", "1|b", "2|c")
	c.Want("SELECT n FROM t", "1")
}

func TestOpenTransactionDoesNotBlockTheWayOut(t *testing.T) {
	g := newGroup(t, 1)
	open := g.begin(1)
	open.Do("BEGIN", insert(1, 1))
	release, err := g.DBs[1].tenure.Load().quiesce(firstHold, true)
	g.Must(err)
	release()
	_, err = open.ReceiveMessage(t.Context())
	wantError(t, err, "this transaction is rolled back")
	g.connect().Want("SELECT n FROM t")
}

// A session that pipelines can pass a hold, so the hold alone proves nothing.
func TestNoSnapshotBesideAStatement(t *testing.T) {
	g := newGroup(t, 1)
	inBackground(g.begin(1), "SELECT pg_sleep(20)")
	now := g.DBs[1].tenure.Load()
	g.await("the statement", func() bool { return !now.gate.Idle() })
	_, err := now.snapshot()
	wantError(t, err, mirror.ErrNotQuiet.Error())
}

// The old mirror starts, and has a broken table.
func TestKillAtEachStepOfTheWayOut(t *testing.T) {
	for steps := range 4 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			g := newGroup(t, 3)
			g.tune = func(c *Config) { c.uncorrected, c.ColdStandby = true, true }
			g.Start(1, 2)
			db := g.DBs[1]
			db.aside.Lock() // the test takes the way out
			c := g.promote(1)
			c.Do(append(dropColumn, table, insert(1, 3<<20))...)
			now := db.tenure.Load()
			renewal, err := now.snapshot()
			g.Must(err)
			defer renewal.Close()
			if c.Do(insert(2, 1)); steps > 0 {
				v, err := db.try(t.Context(), func(dir string) (*mirror.Schema, error) { return renewal.Stage(dir, nil) })
				if g.Must(err); v.exceeds(nil) {
					t.Fatal(v)
				}
			}
			switch before := g.Position(1).LSN; steps {
			case 2: // its first part has no quorum
				g.Stop(2)
				renewal.Accept()
				g.await("a part", func() bool { return g.Position(1).LSN > before })
			case 3:
				renewal.Accept()
				c.Do(insert(3, 1))
			}
			g.Stop(1) // which kills the server, and saves nothing
			successor := protocol.NodeID(2)
			if steps == 2 {
				successor = 1
				g.Start(1)
			}
			g.Start(3)
			if c = g.promote(successor); steps < 3 {
				c.Want("SELECT n FROM t", "1", "2")
				return
			}
			c.Want("SELECT n FROM t", "1", "2", "3")
			c.Want("SELECT id, b FROM u", "1|b", "2|c")
		})
	}
}

var handledError = []string{"CREATE TABLE u (id INT PRIMARY KEY, code TEXT UNIQUE)", "INSERT INTO u VALUES (1, 'a')",
	"CREATE FUNCTION f() RETURNS trigger AS $$ BEGIN RETURN new; END $$ LANGUAGE plpgsql",
	"CREATE TRIGGER g BEFORE UPDATE OF code ON u FOR EACH ROW EXECUTE FUNCTION f()", "BEGIN", insert(1, 1),
	"DO $$ BEGIN ALTER TABLE u DROP COLUMN code; EXCEPTION WHEN others THEN NULL; END $$"}

func TestHandledErrorSurvives(t *testing.T) {
	needsAionDB(t)
	survives(t, append(handledError, "ALTER TABLE u ALTER COLUMN code SET DEFAULT 'x'", "COMMIT"),
		"SELECT id FROM u WHERE code = 'a'", "SELECT indexname FROM pg_indexes")
}

// The log of a lone server, or of an earlier release, has the drop of an index that was undone.
func TestTrialUsesEveryIndex(t *testing.T) {
	needsAionDB(t)
	lone, dir := t.TempDir(), t.TempDir()
	c, kill := aiontest.Lone(t, aiontest.Server(t), lone)
	c.Do(table)
	c.Do(append(handledError, "COMMIT")...)
	kill()
	db := &DB{cfg: Config{Bin: aiontest.Server(t), Dir: t.TempDir()}, env: parseEnvironment(aiontest.Environ()),
		mirror: mirror.New(dir)}
	if _, err := mirror.Adopt(dir, lone, func(string) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := db.mirror.Load(func(protocol.LSN) (replog.Record, error) { return replog.Record{}, io.EOF }); err != nil {
		t.Fatal(err)
	}
	v, err := db.try(t.Context(), db.mirror.StageTrial)
	if err != nil || !strings.Contains(v.describe(v.failing), "public.u would be broken after a failover: ERROR: index") ||
		!strings.HasSuffix(v.describe(v.unsound), "its index u_code_unique has no storage") {
		t.Fatal(v, err)
	}
}

func TestTrialOfABrokenProgramBlamesNoData(t *testing.T) {
	g := newGroup(t, 1)
	broken := g.breakable(false)
	g.begin(1)
	db := g.DBs[1]
	db.aside.Lock()
	defer db.aside.Unlock()
	g.Must(os.WriteFile(broken, nil, 0o600))
	_, err := db.tryOwn(t.Context(), false)
	wantError(t, err, errUntried.Error())
}

func TestFaultOfTheRunningServerIsNotRenewed(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1).Do(insert(1, 1))
	g.settle()
	db := g.DBs[1]
	db.aside.Lock()
	defer db.aside.Unlock()
	before := db.mirror.Summary().LogBytes
	if g.Must((&rescue{tenure: db.tenure.Load()}).renew(&verdict{})); db.mirror.Summary().LogBytes != before {
		t.Error("a renewal that cures nothing was shipped")
	}
	wide := &verdict{unsound: map[uint64]string{1: "wide"}}
	if wide.exceeds(wide) || !wide.exceeds(db.way.live.Load()) {
		t.Error("a trial does not compare its faults with those of the running server")
	}
}
