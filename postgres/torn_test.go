package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// tearRecord kills node 1, and leaves all nodes with that part of a record which fills their last WAL files. The record
// begins in the first of those files, whose name it returns.
func (c *cluster) tearRecord(filled protocol.LSN) string {
	c.t.Helper()
	for _, id := range others(1) {
		check(c.t, c.nodes[id-1].Close())
	}
	primary := c.nodes[0].server
	w, err := wal.Open(primary.Data())
	check(c.t, err)
	size := protocol.LSN(w.SegmentSize)
	at := wal.LSNOrZero(c.must(1, "SELECT pg_current_wal_insert_lsn()")[0][0])
	control := contentOf(wal.ControlPath(primary.Data()))
	c.must(1, fmt.Sprintf("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, '', repeat('x', %d))",
		filled*size-at%size+wal.PageSize))
	c.kill(1)
	check(c.t, os.Remove(w.File(2, at+filled*size)))
	// Before its end, the node may have started a server that has replayed the whole record, and has noted that.
	check(c.t, primary.Account().WriteFile(wal.ControlPath(primary.Data()), []byte(control)))
	for _, id := range others(1) {
		s := c.nodes[id-1].server
		for n := range filled {
			path := w.File(2, at+n*size)
			check(c.t, s.Account().CopyFile(path, filepath.Join(s.WAL().Path, filepath.Base(path))))
		}
	}
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.nodes[id-1] = c.open(id, nil)
	}
	return filepath.Base(w.File(2, at))
}

// One replica comes while the new timeline is short of the next file, and the former primary when it has passed it.
func TestReplicasFollowAfterARecordThatIsTornAtTheEndOfAFile(t *testing.T) {
	for filled := protocol.LSN(1); filled <= 2; filled++ {
		t.Run(fmt.Sprint(filled), func(t *testing.T) {
			c := workingCluster(t, "autovacuum = off")
			c.switchWAL(1)
			c.must(1, "INSERT INTO t VALUES (2)")
			torn := c.tearRecord(filled)
			before := contentOf(filepath.Join(c.nodes[0].server.WAL().Path, torn))
			for _, db := range c.nodes {
				check(t, db.server.Account().WriteFile(db.server.DataPath("witness"), []byte(db.server.Node.String())))
			}
			primary := c.elect(3, 2, 3)
			c.must(primary, "INSERT INTO t VALUES (3)")
			for range filled {
				c.switchWAL(primary)
			}
			c.must(primary, "INSERT INTO t VALUES (4)")
			c.demote(1, 3, primary)
			for _, id := range others(primary) {
				s := c.nodes[id-1].server
				if c.untilRows(id, "4"); contentOf(s.DataPath("witness")) != id.String() {
					t.Errorf("node %d has copied all data", id)
				}
				if now := contentOf(filepath.Join(s.WAL().Path, torn)); now != "" && now != before {
					t.Errorf("node %d has changed a file that the archive may have", id)
				}
			}
		})
	}
}
