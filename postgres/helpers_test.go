package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// workingCluster returns a cluster whose primary is node 1 in epoch 2. All nodes have the settings, and
// the table t with one row.
func workingCluster(t *testing.T, settings string) *cluster {
	return newCluster(t).work(settings)
}

// work makes a workingCluster of three open nodes.
func (c *cluster) work(settings string) *cluster {
	t, db := c.t, c.nodes[0]
	check(t, db.role.Lock(c.within()))
	err := db.store.Create(c.within())
	if err == nil {
		c.configure(1, "shared_buffers = 16MB\n"+settings)
	}
	db.role.Unlock()
	check(t, err)
	c.elect(2, 1, 2, 3)
	c.must(1, "CREATE TABLE t AS SELECT 1 AS id")
	for _, id := range others(1) {
		c.demote(id, 2, 1)
		c.untilRows(id, "1")
	}
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
	return c
}

// configure appends settings to postgresql.conf of a node, and reloads it.
func (c *cluster) configure(id protocol.NodeID, settings string) {
	c.t.Helper()
	c.edit(id, "postgresql.conf", func(text string) string { return text + settings + "\n" })
}

func (c *cluster) edit(id protocol.NodeID, name string, edit func(string) string) {
	c.t.Helper()
	_, err := c.nodes[id-1].configurer.Access.Edit(name, edit)
	check(c.t, err)
	c.nodes[id-1].server.Signal(syscall.SIGHUP)
}

func (c *cluster) reopen(id protocol.NodeID) *DB {
	c.t.Helper()
	check(c.t, c.nodes[id-1].Close())
	c.nodes[id-1] = c.open(id, nil)
	return c.nodes[id-1]
}

// allowStalls makes nodes as patient as they become when they measure the round trips of a busy machine. Otherwise a
// turn ends after three seconds, and a direct stream or a shutdown that stands still after one.
func (c *cluster) allowStalls(ids ...protocol.NodeID) (undo func()) {
	for _, id := range ids {
		d := &c.nodes[id-1].server.Distances
		d.UsePaths(tripsOf(time.Duration(d.Path())))
		d.Use(tripsOf(time.Second))
	}
	return func() {
		for _, id := range ids {
			d := &c.nodes[id-1].server.Distances
			d.Use(tripsOf(time.Duration(d.Path())))
		}
	}
}

func tripsOf(d time.Duration) func(protocol.NodeID) time.Duration {
	return func(protocol.NodeID) time.Duration { return d }
}

// stopWritesFor stops a primary so that its successor gets all WAL, also if that is about to move its stream.
func (c *cluster) stopWritesFor(primary, next protocol.NodeID) {
	c.t.Helper()
	defer c.allowStalls(primary, next)()
	c.untilAnswer(primary, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND "+
		"application_name LIKE '%node"+next.String()+"'", "1")
	c.nodes[primary-1].role.Update(func(cur *role.Standing) { cur.Planned.To = next })
	check(c.t, c.nodes[primary-1].StopWrites(c.within()))
}

// untilAnswer waits until a query returns one value.
func (c *cluster) untilAnswer(id protocol.NodeID, query, want string) {
	c.t.Helper()
	c.until(fmt.Sprintf("%q from node %d for %s", want, id, query), func() error {
		rows, err := c.query(id, query)
		if err == nil && (len(rows) != 1 || rows[0][0] != want) {
			err = fmt.Errorf("it is %q", rows)
		}
		return err
	})
}

// untilFault waits until the fault of a node has a text, or until there is none if that is "".
func (c *cluster) untilFault(id protocol.NodeID, want string) {
	c.t.Helper()
	c.until(fmt.Sprintf("the fault %q of node %d", want, id), func() error {
		if got := c.nodes[id-1].Condition().Fault; !strings.Contains(got, want) || want == "" && got != "" {
			return fmt.Errorf("it is %q", got)
		}
		return nil
	})
}

func (c *cluster) untilWarning(id protocol.NodeID, want string) {
	c.t.Helper()
	c.until(fmt.Sprintf("the warning %q of node %d", want, id), func() error {
		if got := c.nodes[id-1].Condition().Warnings; !strings.Contains(strings.Join(got, "\n"), want) {
			return fmt.Errorf("it has %q", got)
		}
		return nil
	})
}

// hold runs statements in a session that stays open.
func (c *cluster) hold(id protocol.NodeID, statements string) *pgwire.Conn {
	c.t.Helper()
	conn, err := c.connect(c.within(), id)
	check(c.t, err)
	c.t.Cleanup(func() { conn.Close() })
	_, err = conn.Query(c.within(), statements)
	check(c.t, err)
	return conn
}

// switchWAL completes a WAL file, and returns its name.
func (c *cluster) switchWAL(id protocol.NodeID) string {
	c.t.Helper()
	c.must(id, "SELECT pg_logical_emit_message(true, '', '')")
	return c.must(id, "SELECT pg_walfile_name(pg_switch_wal())")[0][0]
}

// makeDir makes a directory of the servers' user.
func (c *cluster) makeDir(name string) string {
	c.t.Helper()
	check(c.t, c.nodes[0].server.Account().MakeDir(filepath.Join(c.dir, name)))
	return filepath.Join(c.dir, name)
}

func contentOf(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}
