package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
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

// The primary has WAL in memory that nothing makes it flush, as when all commits wait for the rewound node.
func TestRewindFromAPrimaryWithUnflushedWAL(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "autovacuum = off")
	c.must(1, "INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
		check(t, c.nodes[id-1].Fence(c.within(), 3))
	}
	c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (100)")
	check(t, c.nodes[0].Close())
	before, err := os.Stat(c.nodes[0].server.Data())
	check(t, err)

	next := c.elect(3, 2, 3)
	// Otherwise queries write WAL for hint bits, which gets flushed. A replica does not inherit all of them.
	c.must(next, "VACUUM (FREEZE, DISABLE_PAGE_SKIPPING)")
	c.suspend(next, "backend_type = 'background writer'") // it has WAL flushed every 15 s
	c.must(next, "CHECKPOINT")
	c.suspend(next, "backend_type = 'checkpointer'") // a new primary orders another one
	open, err := c.connect(c.within(), next)
	check(t, err)
	defer open.Close()
	_, err = open.Query(c.within(), "BEGIN; INSERT INTO t VALUES (200)")
	check(t, err)

	c.reopen(1)
	c.demote(1, 3, next)
	c.untilAnswer(1, "SELECT sum(id) FROM t", "3")
	if now, err := os.Stat(c.nodes[0].server.Data()); err != nil || !os.SameFile(before, now) {
		t.Errorf("node 1 has copied the data: %v", err)
	}
}

// A recovery goes on with node 1, after the others have begun a timeline of their own. They have no checkpoint of that
// yet. Each keeps a copy on which a server shows its rows, and is rewound.
func TestRewindAfterARecovery(t *testing.T) {
	c := workingCluster(t, "autovacuum = off")
	c.must(1, "CREATE TABLE ballast AS SELECT generate_series(1, 100000); INSERT INTO t VALUES (2)") // slows a checkpoint
	resume := map[protocol.NodeID]func(){}
	for _, id := range others(1) {
		c.untilRows(id, "2")
		resume[id] = c.suspend(id, "backend_type = 'checkpointer'") // a new primary orders a checkpoint at once
	}
	c.must(c.elect(3, 2, 3), "INSERT INTO t VALUES (100)")
	before := map[protocol.NodeID]os.FileInfo{}
	for _, id := range others(1) {
		c.untilRows(id, "3")
		c.untilAnswer(id, "SELECT timeline_id FROM pg_control_checkpoint()", "2")
	}
	for _, id := range others(1) {
		db := c.nodes[id-1]
		resume[id]()
		check(t, errors.Join(db.Fence(c.within(), 1003), db.KeepCopy(c.within())))
		before[id], _ = os.Stat(db.server.Data())
	}
	c.promote(1003, 1)
	c.established = 1003
	for _, id := range others(1) {
		c.demote(id, 1003, 1)
	}
	for _, id := range others(1) {
		c.untilAnswer(id, "SELECT sum(id) FROM t", "3")
		if now, err := os.Stat(c.nodes[id-1].server.Data()); err != nil || !os.SameFile(before[id], now) {
			t.Errorf("node %d has copied the data: %v", id, err)
		}
	}

	s := c.nodes[2].server
	kept, err := files.List(s.Dir, "data.discarded-", "")
	if err != nil || len(kept) != 1 {
		t.Fatalf("the copies are %q: %v", kept, err)
	}
	run := func(program string, args ...string) (string, error) {
		out, err := s.Programs().Command(c.within(), program, args...).CombinedOutput()
		return strings.TrimSpace(string(out)), err
	}
	out, err := run("pg_ctl", "-D", kept[0], "-l", s.Path("kept.log"), "-o", "-p 1 -h '' -k "+s.Dir, "start")
	if err != nil {
		t.Fatalf("start a server on the copy: %v: %s%s", err, out, contentOf(s.Path("kept.log")))
	}
	defer func() { _, _ = run("pg_ctl", "-D", kept[0], "-m", "immediate", "stop") }()
	c.until("the rows that only the copy has", func() error {
		sum, _ := run("psql", "-XAt", "-h", s.Dir, "-p", "1", "-U", AdminRole, "-c", "SELECT sum(id) FROM t")
		if sum != "103" {
			return errors.New(sum)
		}
		return nil
	})
}

// The archive of node 1 has a timeline that a lost site has begun, and refuses another file of that name. It still gets
// the WAL and the other histories, and so does the archive of a replica.
func TestArchiveOfEachServer(t *testing.T) {
	const epoch = 6
	c := workingCluster(t, "archive_mode = always\narchive_command = 'test ! -f ../archive/%f && cp %p ../archive/%f'")
	for _, db := range c.nodes {
		check(t, errors.Join(db.server.Account().MakeDir(db.server.Path("archive")), db.Fence(c.within(), epoch)))
	}
	s := c.nodes[0].server
	check(t, s.Account().WriteFile(s.Path("archive/00000003.history"), []byte("2\t0/3000000\tof the lost site\n")))
	c.promote(epoch, 1)
	for _, id := range others(1) {
		c.demote(id, epoch, 1)
	}
	last := c.switchWAL(1)
	for _, id := range []protocol.NodeID{1, 2} {
		c.until("the archive", func() error {
			c.must(id, "SELECT pg_reload_conf()") // wakes the archiver, which otherwise looks once a minute
			_, history := os.Stat(c.nodes[id-1].server.Path("archive/00000004.history"))
			_, segment := os.Stat(c.nodes[id-1].server.Path("archive/" + last))
			return errors.Join(history, segment)
		})
		if strings.HasPrefix(contentOf(c.nodes[id-1].server.Path("archive/00000004.history")), "#") {
			t.Errorf("the archive of node %d has a placeholder", id)
		}
	}
}
