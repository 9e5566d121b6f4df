package aiondb

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
)

// noStart is a variable with which no server starts.
const noStart = "AIONDB_PGWIRE_MAX_CONNECTIONS=many"

func newTool(t *testing.T, environ ...string) Tool {
	return Tool{Bin: aiontest.Server(t), Environ: aiontest.Environ(environ...)}
}

// adopting returns a single voter that is not started, and adopts a directory.
func adopting(t *testing.T, from string, environ ...string) *group {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.Adopt, c.Environ = from, append(c.Environ, environ...) }
	return g
}

func (g *group) warnings() string { return strings.Join(g.DBs[1].Condition().Warnings, "\n") }

func (g *group) wantRefusal(from, text string) {
	g.T.Helper()
	wantError(g.T, g.TryStart(1), text)
	if exists(filepath.Join(from, markerName)) || exists(g.Dir(1)) {
		g.T.Error("the refusal has left something behind")
	}
}

func TestOriginalIsMarkedOnlyAfterAStart(t *testing.T) {
	home := t.TempDir()
	alone(t, home, table)
	adopting(t, home, noStart).wantRefusal(home, "a server cannot use the copy")
}

func TestAdoptionWarnsOfCommitsAfterTheCheckpoint(t *testing.T) {
	undone := []string{table, insert(1, 1), "BEGIN", "SAVEPOINT s", insert(2, 1), "ROLLBACK TO s", insert(3, 1), "COMMIT",
		"CHECKPOINT"}
	for _, late := range [][]string{nil, {insert(4, 1)}} {
		home := t.TempDir()
		want := alone(t, home, slices.Concat(undone, late, []string{"SELECT n FROM t"})...)
		g := adopting(t, home)
		g.Start(1)
		g.promote(1).Want("SELECT n FROM t", want...)
		if got := g.warnings(); strings.Contains(got, "after its last CHECKPOINT (1)") != (late != nil) {
			t.Errorf("after %q: %q", late, got)
		}
	}
}

func TestAdoptionOfWhatOnlyTheRealServerWrites(t *testing.T) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("AIONDB_BIN is not set, and the stand-in does not know these statements")
	}
	const indexes = "SELECT indexname FROM pg_indexes WHERE tablename = 'k'"
	for _, last := range []string{"CHECKPOINT", "SELECT 1"} {
		home := t.TempDir()
		want := alone(t, home, "CREATE TABLE k (n INT PRIMARY KEY, a INT, b TEXT, j JSONB, CONSTRAINT gone UNIQUE (a), "+
			"CONSTRAINT again UNIQUE (b))", "CREATE UNIQUE INDEX lowered ON k (lower(b))",
			"CREATE UNIQUE INDEX part ON k (n) WHERE n > 9", "CREATE INDEX inverted ON k USING gin (j)",
			"INSERT INTO k VALUES (1, 1, 'a', '{}')", "ALTER TABLE k DROP CONSTRAINT gone",
			"ALTER TABLE k DROP CONSTRAINT again", "ALTER TABLE k ADD CONSTRAINT again UNIQUE (n, b)", last, indexes)
		g := adopting(t, home)
		g.Start(1)
		c := g.promote(1)
		c.Do("INSERT INTO k VALUES (2, 1, 'b', '{}')")
		c.Want(indexes, want...)
		if got := g.warnings(); !strings.Contains(got, "enforce them: gone, again;") {
			t.Error(got)
		}
	}
	home := t.TempDir()
	alone(t, home, "CREATE TABLE d (j JSONB)", "INSERT INTO d VALUES (jsonb_build_array('"+strings.Repeat("[", 127)+
		strings.Repeat("]", 127)+"'::jsonb))", "INSERT INTO d VALUES ('1')")
	adopting(t, home).wantRefusal(home, "a server cannot use the copy")
}

// A handled error leaves the end of an index in the log. A server starts from that, and the table fails.
func TestAdoptionRefusesABrokenTable(t *testing.T) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("AIONDB_BIN is not set, and the stand-in does not know these statements")
	}
	home := t.TempDir()
	alone(t, home, "CREATE TABLE h (n INT PRIMARY KEY, a TEXT UNIQUE)",
		"CREATE FUNCTION f() RETURNS trigger AS $$ BEGIN RETURN new; END $$ LANGUAGE plpgsql",
		"CREATE TRIGGER g BEFORE UPDATE OF a ON h FOR EACH ROW EXECUTE FUNCTION f()",
		"BEGIN", "INSERT INTO h VALUES (1, 'a')",
		"DO $$ BEGIN ALTER TABLE h DROP COLUMN a; EXCEPTION WHEN others THEN NULL; END $$", "COMMIT")
	adopting(t, home).wantRefusal(home, "the table h fails")
}

func TestReleaseIsCheckedByAStart(t *testing.T) {
	g, to := newGroup(t, 1), t.TempDir()
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	_, err := newTool(t, noStart).Release(t.Context(), g.Dir(1), to)
	if !errors.Is(err, ErrCheckFailed) || HasDatabase(to) || checkNotReleased(g.Dir(1)) != nil {
		t.Fatal(err)
	}
	if r, err := newTool(t).Release(dry.With(t.Context()), g.Dir(1), to); err != nil || !r.Checked || HasDatabase(to) ||
		checkNotReleased(g.Dir(1)) != nil {
		t.Fatalf("a dry run has failed, or has released the database: %+v, %v", r, err)
	}
	if r, err := Release(g.Dir(1), t.TempDir(), false); err != nil || r.Checked {
		t.Fatalf("without a program: %+v, %v", r, err)
	}
	if r, err := newTool(t).Release(t.Context(), g.Dir(1), to); err != nil || !r.Checked {
		t.Fatalf("%+v, %v", r, err)
	}
	if got := alone(t, to, "SELECT n FROM t"); fmt.Sprint(got) != "[1]" || exists(filepath.Join(g.Dir(1), noToolsName)) {
		t.Errorf("rows: %v", got)
	}
}

func TestBackupOfAStandbyUnderLoad(t *testing.T) {
	g, to := newGroup(t, 3), filepath.Join(t.TempDir(), "new", "monday")
	g.tune = func(c *Config) { c.CheckpointBytes, c.Environ = 32<<10, aiontest.Environ(racedLogins) }
	c := g.begin(1, 2)
	c.Do(insert(0, 40<<10))
	g.await("a checkpoint", func() bool { return g.DBs[2].mirror.Summary().SnapshotBytes > 0 })
	w := aiontest.StartWorkload(t, aiontest.ConnString(g.addrs...))
	w.Progress(0)
	c.Do(insert(1, 1))
	tool, steps := newTool(t), []string{}
	tool.Progress = func(step string, _, _ int64) { steps = append(steps, strings.Fields(step)[0]) }
	r, err := tool.Backup(t.Context(), g.Dir(2), to)
	steps = slices.DeleteFunc(steps, func(s string) bool { return s == "keeping" }) // the catalog of the stand-in
	if err != nil || !r.Checked || fmt.Sprint(slices.Compact(steps)) != "[waiting copying listing starting]" {
		t.Fatalf("%+v, %v, %q", r, err, steps)
	}
	for range 3 {
		_, err = Tool{}.Check(t.Context(), g.Dir(1))
		g.Must(err)
	}
	w.Stop()
	_, err = tool.Backup(t.Context(), g.Dir(2), to)
	wantError(t, err, "a new name")
	_, err = tool.Backup(t.Context(), g.Dir(2), to+"2")
	g.Must(err)
	g.Stop(1, 2)

	if got := alone(t, to, "SELECT n FROM t"); fmt.Sprint(got) != "[0 1]" {
		t.Errorf("rows: %v", got)
	}
	restored := adopting(t, to+"2")
	restored.Start(1)
	w.Verify(restored.promote(1))
	if got := restored.warnings(); strings.Contains(got, "adopted") {
		t.Error(got)
	}
}

func TestNoBackupThatIsOldOrUnusable(t *testing.T) {
	g, parent := newGroup(t, 3), t.TempDir()
	to := filepath.Join(parent, "monday")
	g.begin(1, 2)
	_, err := newTool(t, noStart).Backup(t.Context(), g.Dir(2), to)
	if left, _ := os.ReadDir(parent); !errors.Is(err, ErrCheckFailed) || len(left) > 0 {
		t.Fatal(err, left)
	}
	g.Stop(1)
	tool := Tool{patience: pace.PollSlow * 3 / 2}
	if _, err := tool.Backup(t.Context(), g.Dir(2), to); !errors.Is(err, ErrNotCurrent) {
		t.Fatalf("a standby without a primary: %v", err)
	}
	tool = Tool{Force: true, patience: time.Nanosecond}
	if r, err := tool.Backup(t.Context(), g.Dir(2), to); err != nil || r.Checked || !HasDatabase(to) {
		t.Fatalf("%+v, %v", r, err)
	}
}

// An unmodified `aiondb upgrade` of an earlier day has left its file, and a lone server has left an empty database.
func TestToolsOfTheServerHarmNoNode(t *testing.T) {
	home := t.TempDir()
	g := adopting(t, home)
	g.begin(1).Do(insert(1, 1))
	g.Must(os.WriteFile(filepath.Join(home, format.Storage), aionfiles.Storage("durable"), 0o600))
	g.restart().Want("SELECT n FROM t", "1")
	g.Stop(1)
	if _, err := os.Readlink(filepath.Join(g.Dir(1), noToolsName)); err != nil {
		t.Error(err)
	}
	for _, tool := range []string{"doctor", "upgrade"} {
		if bin := os.Getenv("AIONDB_BIN"); bin != "" {
			out, err := exec.Command(bin, tool, "--data-dir", g.Dir(1)).CombinedOutput()
			if err == nil || !strings.Contains(string(out), noToolsName) {
				t.Errorf("%s: %v: %s", tool, err, out)
			}
		}
	}
	g.Must(os.Remove(filepath.Join(home, format.Storage)))
	alone(t, home)
	err := g.TryStart(1)
	if wantError(t, err, "has no table"); strings.Contains(err.Error(), "the other") {
		t.Error(err)
	}
}
