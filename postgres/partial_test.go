package postgres

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// With an archive, a replica that has missed two promotions within one WAL file follows without a copy.
func TestReplicaMissesTwoFailovers(t *testing.T) {
	c := workingCluster(t, "archive_mode = on\narchive_command = 'echo %f >> ../archived'\nautovacuum = off")
	c.switchWAL(1)
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(3, "2")
	s := c.nodes[2].server
	check(t, c.nodes[2].Close())
	check(t, s.Account().WriteFile(s.DataPath("witness"), nil))
	c.must(1, "INSERT INTO t VALUES (3)")
	c.elect(3, 1, 2)
	last := c.elect(4, 1, 2)
	c.reopen(3)
	c.demote(3, 4, last)
	c.untilRows(3, "3")
	if !files.Exists(s.DataPath("witness")) {
		t.Error("the replica has copied all data")
	}
	primary := c.nodes[last-1].server
	partials, _ := files.List(primary.WAL().Path, "00000003", wal.PartialSuffix)
	c.must(last, "CHECKPOINT")
	c.untilAnswer(last, "SELECT last_archived_wal FROM pg_stat_archiver", c.switchWAL(last))
	if archived := contentOf(primary.Path("archived")); len(partials) != 1 ||
		strings.Contains(archived, strings.TrimSuffix(filepath.Base(partials[0]), wal.PartialSuffix)+"\n") {
		t.Errorf("the partial files are %q, and the archive has:\n%s", partials, archived)
	}
}
