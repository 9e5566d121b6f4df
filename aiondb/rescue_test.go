package aiondb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

// withDocuments returns a single voter with five documents. It makes no trial until the test unlocks aside.
func withDocuments(t *testing.T) (*group, *aiontest.Client) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.ColdStandby = true }
	g.Start(1)
	g.DBs[1].aside.Lock()
	c := g.promote(1)
	c.Do(table, "CREATE TABLE doc (key INT, value JSONB)")
	for key := 1; key <= 5; key++ {
		c.Do(fmt.Sprintf("INSERT INTO doc (key, value) VALUES (%d, '{}')", key))
	}
	return g, c
}

func TestServerEndsBeforeTheWayOut(t *testing.T) {
	g, c := withDocuments(t)
	deepen(c, 2)
	c.Do("UPDATE doc SET value = '{}' WHERE key = 2", insert(1, 1))
	g.Stop(1)
	g.Start(1)
	g.awaitCondition(1, startFailed)
	g.awaitWarning("--salvage")
	c = g.promote(1)
	c.Want("SELECT key FROM doc", "1", "2", "3", "4", "5")
	c.Do(insert(2, 1))
	g.awaitLong("a new mirror", func() bool { return g.DBs[1].way.live.Load() != nil })
	g.tune = func(*Config) {} // so that no trial comes before the start
	g.restart().Want("SELECT n FROM t", "1", "2")
}

func TestHandoverTriesTheWayOutAtOnce(t *testing.T) {
	g, c := withDocuments(t)
	db := g.DBs[1]
	deepen(c, 2)
	db.aside.Unlock()
	g.awaitWarning("change the rows of the table ")
	wantError(t, db.PrepareHandover(t.Context(), failover.Handover{}), "no node can take over")
	db.aside.Lock()
	c.Do("UPDATE doc SET value = '{}' WHERE key = 2")
	db.aside.Unlock()
	g.Must(db.PrepareHandover(t.Context(), failover.Handover{}))
}

func TestSalvageLeavesOutOnlyUnreadableRows(t *testing.T) {
	g, c := withDocuments(t)
	for _, key := range []int{2, 3, 5} {
		deepen(c, key)
	}
	c.Do("UPDATE doc SET value = '{}' WHERE key = 3", insert(1, 1))
	g.Stop(1)
	tool, to := newTool(t), filepath.Join(t.TempDir(), "saved")
	tool.Force = true
	if _, err := tool.Backup(t.Context(), g.Dir(1), to); !errors.Is(err, ErrCheckFailed) {
		t.Fatalf("without Salvage: %v", err)
	}
	tool.Salvage = true
	if _, err := tool.Check(t.Context(), g.Dir(1)); !errors.Is(err, ErrCheckFailed) {
		t.Fatalf("a check: %v", err)
	}
	r, err := tool.Backup(t.Context(), g.Dir(1), to)
	if rows := strings.Split(r.LeftOut, "\n"); err != nil || !r.Checked || len(rows) != 2 ||
		!strings.HasPrefix(rows[0], "a row of the table ") {
		t.Fatalf("%+v, %v", r, err)
	}
	t.Log(r.LeftOut)
	restored := adopting(t, to)
	restored.Start(1)
	c = restored.promote(1)
	c.Want("SELECT key FROM doc", "1", "3", "4")
	c.Want("SELECT n FROM t", "1")
}

func TestCopyOfAKilledBackupIsKeptAndNamed(t *testing.T) {
	g, parent, steps := newGroup(t, 1), t.TempDir(), ""
	left := filepath.Join(parent, partialPrefix+"killed")
	g.Must(os.MkdirAll(filepath.Join(left, "wal"), 0o700))
	g.begin(1)
	tool := Tool{Force: true, Progress: func(step string, _, _ int64) { steps += step }}
	_, err := tool.Backup(t.Context(), g.Dir(1), filepath.Join(parent, "monday"))
	if g.Must(err); !exists(filepath.Join(left, "wal")) || !strings.Contains(steps, left) {
		t.Errorf("the copy is gone, or these steps do not name it: %s", steps)
	}
}
