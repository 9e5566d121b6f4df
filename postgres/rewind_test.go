package postgres

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
)

// A primary is replaced, and its successor dies before the first one has followed. The third node needs the first one
// for its quorum. That one rewinds without waiting for a quorum, and without a copy of the WAL that it has.
func TestRewindAfterTwoFailovers(t *testing.T) {
	patience := role.QuorumPatience
	t.Cleanup(func() { role.QuorumPatience = patience }) // after the nodes have been closed
	role.QuorumPatience = time.Hour
	c := workingCluster(t, "autovacuum = off")
	s := c.nodes[0].server
	common := filepath.Join(s.WAL().Path, c.switchWAL(1))
	c.must(1, "INSERT INTO t VALUES (2)")
	c.must(1, "CHECKPOINT")
	contents, long := contentOf(common), time.Unix(1, 0)
	check(t, os.Chtimes(common, long, long))
	for _, id := range others(1) {
		c.untilRows(id, "2")
		check(t, c.nodes[id-1].Fence(c.within(), 3))
	}
	c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (100)")
	second := c.elect(3, 2, 3)
	c.must(second, "INSERT INTO t VALUES (3)")
	c.kill(second)

	last := c.elect(4, others(second)...)
	c.must(last, "INSERT INTO t VALUES (4)")
	c.untilAnswer(1, "SELECT sum(id) FROM t", "10")
	if info, err := os.Stat(common); err != nil || !info.ModTime().Equal(long) || contentOf(common) != contents {
		t.Errorf("the rewind has copied or lost %s: %v", common, err)
	}
	if files.Exists(s.Path(data.CommonDir)) {
		t.Error("the links to the common WAL are left")
	}
}
