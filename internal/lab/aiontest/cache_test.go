package aiontest

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// AionDB empties its cache of lookups before it applies an UPDATE of one row, and a reader can fill it in between. This
// shows that no cluster is needed for that, and that the torture's clients and the manual's advice avoid it.
func TestLoneServerCachesOldRows(t *testing.T) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("the stand-in has no cache; set AIONDB_BIN")
	}
	const updates = 300
	writer, _ := Lone(t, Server(t), t.TempDir(), "AIONDB_PERSIST_PAGED_STATE_ON_COMMIT=false")
	writer.Do("CREATE TABLE t (key text PRIMARY KEY, value text NOT NULL)", "INSERT INTO t VALUES ('k', '')")
	reader := Connect(t, ConnString(writer.Conn().RemoteAddr().String()))
	oldRows := func(update, column string) (old int) {
		lookup := "SELECT " + column + " FROM t WHERE key = 'k'"
		var done atomic.Bool
		var reading sync.WaitGroup
		defer reading.Wait()
		defer done.Store(true)
		reading.Go(func() {
			for !done.Load() {
				if _, err := reader.Try(lookup); err != nil {
					t.Error(err)
					return
				}
			}
		})
		for i := range updates {
			if rows := writer.Do(fmt.Sprintf(update, i), lookup); rows[0] != fmt.Sprint(i) {
				old++
			}
		}
		return old
	}
	const update = "UPDATE t SET value = '%d' WHERE key = 'k'"
	if old := oldRows(update, "value"); old == 0 {
		t.Errorf("no lookup got an old row in %d updates: remove this fault from docs/aiondb/faults.md", updates)
	} else {
		t.Logf("%d of %d lookups got an old row", old, updates)
	}
	if old := oldRows(update, localcluster.UncachedValue); old > 0 {
		t.Errorf("%d lookups of an expression got an old row", old)
	}
	if old := oldRows("BEGIN; "+update+"; COMMIT", "value"); old > 0 {
		t.Errorf("%d lookups after a transaction got an old row", old)
	}
}
