package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node keeps another database, and one that somebody has promoted, until an operator's order. Even then
// the data is only set aside.
func TestForeignDataIsKept(t *testing.T) {
	c := workingCluster(t, "")
	check(t, c.nodes[1].Close())
	old, s := c.oldServer()
	_, err := s.Programs().Run(c.within(), "pg_ctl", "-D", old, "-w", "stop")
	check(t, err)
	check(t, os.RemoveAll(c.nodes[1].server.Dir))
	check(t, c.open(2, func(cfg *Config) { cfg.Adopt = old }).Close())
	check(t, os.Remove(c.nodes[1].server.Path(data.OriginFile))) // as an earlier release has left it
	c.reopen(2)
	c.demote(2, 2, 1)
	c.untilFault(2, "another database")

	c.must(3, "SELECT pg_promote(false)")
	c.untilFault(3, "promoted it by hand")
	if at, err := c.reopen(3).Position(c.within()); err == nil {
		t.Errorf("a server that was promoted by hand votes with %v", at)
	}
	c.demote(3, 2, 1)

	for _, id := range others(1) {
		db := c.nodes[id-1]
		c.untilFault(id, "node discard "+id.String())
		before := db.Contents()
		check(t, db.Discard(c.within()))
		c.untilRows(id, "1")
		aside, _ := files.List(db.server.Dir, process.DataDir+".discarded", "")
		if len(aside) != 1 || before.Foreign == "" || db.Contents() != c.nodes[0].Contents() {
			t.Fatalf("node %d had %+v, has %+v, and has set %q aside", id, before, db.Contents(), aside)
		}
		if control, err := wal.ReadControlHead(aside[0]); err != nil || control.System != before.ID {
			t.Errorf("%s has %+v, %v; want the database %s", aside[0], control, err, before.ID)
		}
	}
}

// The primary keeps WAL for an absent member up to the limit. Beyond that the member copies the data, and
// keeps what belongs to its machine.
func TestLateReplica(t *testing.T) {
	c := workingCluster(t, "wal_keep_size = 0")
	s := c.nodes[2].server
	const slot = " FROM pg_replication_slots WHERE slot_name = 'aiondb_ha_node3'"
	c.untilAnswer(1, "SELECT count(*)"+slot, "1")
	check(t, c.nodes[2].Close())
	disk := filepath.Join(c.makeDir("other disk"), "w=al")
	check(t, errors.Join(os.Rename(s.DataPath(data.WalLink), disk), os.Symlink(disk, s.DataPath(data.WalLink))))
	for _, path := range []string{s.DataPath("own.key"), s.DataPath("witness"), filepath.Join(disk, "notes")} {
		check(t, s.Account().WriteFile(path, []byte("mine")))
	}
	c.configure(3, "work_mem = 7MB")
	for i, limit := range []string{"1GB", "1MB"} {
		c.configure(1, "aiondb_ha.slot_limit = '"+limit+"'")
		for range 4 {
			c.switchWAL(1)
		}
		c.untilAnswer(1, "SELECT pg_current_wal_lsn() - restart_lsn <= pg_size_bytes('"+limit+"')"+slot, "t")
		c.must(1, "CHECKPOINT; CHECKPOINT; INSERT INTO t VALUES (2)")
		c.reopen(3)
		c.demote(3, 2, 1)
		c.untilRows(3, strconv.Itoa(2+i))
		if copied := !files.Exists(s.DataPath("witness")); copied != (limit == "1MB") {
			t.Errorf("with a limit of %s: copied is %t", limit, copied)
		}
		c.untilAnswer(3, "SHOW work_mem", "7MB")
		check(t, c.nodes[2].Close())
	}
	if link, _ := os.Readlink(s.DataPath(data.WalLink)); link != disk || contentOf(s.DataPath("own.key")) != "mine" ||
		contentOf(filepath.Join(disk, "notes")) != "mine" {
		t.Errorf("pg_wal leads to %q, or files of the machine are gone", link)
	}
}

// A tablespace stays at the node's own place through a discard and a copy. A copy that cannot be put in
// place leaves the old data.
func TestTablespaceThroughCopy(t *testing.T) {
	c := workingCluster(t, "")
	check(t, errors.Join(c.nodes[1].Close(), c.nodes[2].Close()))
	theirs, mine := c.makeDir("theirs"), c.makeDir("my=own")
	_, err := c.hold(1, "SET synchronous_commit = local").Query(c.within(), "CREATE TABLESPACE s LOCATION '"+theirs+"'")
	check(t, err)
	rows := c.must(1, "SET synchronous_commit = local; ALTER TABLE t SET TABLESPACE s; "+
		"SELECT oid, pg_relation_filepath('t') FROM pg_tablespace WHERE spcname = 's'")
	link, file := "pg_tblspc/"+rows[0][0], rows[0][1]

	db := c.reopen(2)
	check(t, db.Discard(c.within()))
	c.demote(2, 2, 1)
	c.untilFault(2, "is in the way")   // on one machine, that is the tablespace of the primary
	check(t, db.role.Lock(c.within())) // each attempt to copy reads that file, and writes it back
	err = db.server.Save(data.BelongingsFile, data.Belongings{Links: map[string]string{link: mine}})
	db.role.Unlock()
	check(t, err)
	c.untilRows(2, "1")

	for _, refusal := range []error{errors.New("fenced"), nil} {
		check(t, db.server.Account().WriteFile(db.server.DataPath(file+"_old"), nil))
		check(t, db.role.Lock(c.within()))
		source, err := db.peers.OpenSource(db.role.Look().Target)
		if err == nil {
			err = db.store.Copy(source, func() error {
				db.server.Stop(process.FastShutdown,
					stepTimeout)
				return refusal
			})
			source.Close()
		}
		db.role.Unlock()
		if err != refusal || files.Exists(db.server.DataPath(file+"_old")) != (refusal != nil) {
			t.Fatalf("a copy with the refusal %v: %v", refusal, err)
		}
		c.untilRows(2, "1")
	}
	check(t, db.Discard(c.within()))
	c.untilRows(2, "1")
	if !data.SharesPlaces(db.server.Home) || data.SharesPlaces(c.nodes[0].server.Home) {
		t.Error("a rewind must be ruled out exactly where it would delete what was set aside")
	}
	aside, _ := files.List(db.server.Dir, process.DataDir+".discarded", "")
	if got := data.Links(db.server.Data())[link]; got != mine || data.Links(aside[1])[link] == mine ||
		!files.Exists(filepath.Join(aside[1], file)) {
		t.Errorf("the tablespace is in %s, and that of the old data in %v", got, data.Links(aside[1]))
	}
}

// A former primary keeps its key through a rewind, completes the archive, and gives up its slots.
func TestFormerPrimary(t *testing.T) {
	t.Setenv("ARCHIVE", "../../archive")
	c := workingCluster(t, "archive_mode = on\narchive_command = 'cp %p $ARCHIVE/%f'\naiondb_ha.slot_limit = '1MB'")
	for i, db := range c.nodes {
		check(t, db.server.Account().WriteFile(db.server.DataPath("own.key"), []byte{'1' + byte(i)}))
	}
	check(t, os.Chmod(c.nodes[0].server.DataPath("postgresql.conf"), 0o400))
	c.must(1, "CHECKPOINT")
	unarchived := []string{c.switchWAL(1), c.switchWAL(1)}
	c.must(1, "INSERT INTO t VALUES (2)")
	next := c.elect(3, 2, 3)
	c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (0), (0)")
	c.demote(1, 3, next)
	c.must(next, "INSERT INTO t VALUES (3)")
	c.untilRows(1, "3")
	if key := contentOf(c.nodes[0].server.DataPath("own.key")); key != "1" {
		t.Errorf("node 1 has the key %q", key)
	}
	if !files.Exists(c.nodes[0].server.Path(data.OriginFile)) {
		t.Error("node 1 has copied all data, which removes that file")
	}
	c.untilWarning(next, "the archive may lack")
	archive := c.makeDir("archive")
	for _, name := range unarchived {
		c.until("the archive", func() error { _, err := os.Stat(filepath.Join(archive, name)); return err })
	}

	c.must(next, "SELECT pg_create_physical_replication_slot('backup', true)")
	check(t, c.nodes[next-1].StopWrites(c.within()))
	last := c.elect(4, others(next)...)
	c.must(last, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'backup'")
	c.demote(next, 4, last)
	c.switchWAL(last)
	c.switchWAL(last)
	c.untilAnswer(next, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'backup'", "0")
}

func TestLogicalSlotSurvives(t *testing.T) {
	if in, _ := process.Find(emptyCluster(t).bin); in.Major < 17 {
		t.Skip("needs PostgreSQL 17 or later: make postgres-short")
	}
	c := workingCluster(t, "wal_level = logical\nhot_standby_feedback = on\nsync_replication_slots = on\nautovacuum = off")
	check(t, c.nodes[2].Close())
	c.must(1, "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.switchWAL(1)
	c.must(1, "CHECKPOINT")
	const copied = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"
	c.untilAnswer(2, copied, "1")             // although the consumer has not read
	check(t, c.reopen(3).Discard(c.within())) // its new data is later than the slot
	c.demote(3, 2, 1)
	c.untilWarning(3, "would lose the logical slot changes")
	c.until("both replicas to have the slot", func() error {
		c.must(1, "SELECT pg_log_standby_snapshot()") // node 3 lacks the WAL that the slot needs until it moves on
		c.must(1, "SELECT count(*) FROM pg_logical_slot_get_changes('changes', NULL, NULL)")
		for _, id := range others(1) {
			if len(c.must(id, "SELECT FROM pg_replication_slots WHERE synced AND NOT temporary")) == 0 {
				return fmt.Errorf("node %d has not", id)
			}
		}
		return nil
	})
	c.must(1, "INSERT INTO t VALUES (4711)")
	c.kill(1)
	const unread = "SELECT count(*) FROM pg_logical_slot_peek_changes('changes', NULL, NULL) WHERE data LIKE '%:4711'"
	next := c.elect(3, 2, 3)

	// The consumer stays away until the first primary is back in its role.
	c.must(next, "DROP TABLE t")
	c.must(next, "VACUUM pg_class, pg_attribute")
	c.reopen(1)
	c.demote(1, 3, next)
	c.untilAnswer(1, copied, "1")
	c.untilAnswer(1, "SELECT count(*) FROM pg_replication_slots WHERE temporary", "0")
	c.stopWritesFor(next, 1)
	if last := c.elect(4, 1, 2, 3); last != 1 { // a consumer gets nothing without a quorum
		t.Fatalf("node %d has more WAL than node 1", last)
	}
	c.untilAnswer(1, unread, "1")
}

// Limits can be lowered, the last primary leaves clean data, and a stale lock file harms no other server.
func TestStopAndStart(t *testing.T) {
	c := workingCluster(t, "")
	for _, id := range others(1) {
		c.configure(id, "max_connections = 30")
		c.reopen(id)
		c.untilAnswer(id, "SHOW max_connections", "100")
	}
	next := c.elect(3, 2, 3)
	c.untilAnswer(next, "SHOW max_connections", "30")

	db := c.nodes[next-1]
	check(t, db.Demote(c.within(), failover.Demotion{Epoch: 3}))
	c.untilRows(next, "1")
	check(t, db.Close())
	if control, err := wal.ReadControlHead(db.server.Data()); err != nil || control.State != wal.ShutDown {
		t.Errorf("the last primary has left %+v, %v", control, err)
	}

	other := c.nodes[0].server.Current()
	check(t, db.server.Account().WriteFile(db.server.DataPath(process.PIDFile), fmt.Appendln(nil, other.Cmd.Process.Pid)))
	c.reopen(next)
	c.untilRows(next, "1")
	if c.nodes[0].server.Current() != other {
		t.Error("the node has stopped a server that is not its own")
	}
}

// A server that somebody has started with pg_ctl would run without a fence. The node replaces it by its own.
func TestServerOfPgCtlIsReplaced(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[1]
	check(t, db.role.Lock(c.within())) // pg_ctl wins the race for the start
	_, err := db.server.Programs().Run(c.within(), "pg_ctl", "restart", "-D", db.server.Data(),
		"-l", db.server.Path("other.log"))
	theirs := process.LockOwner(db.server.DataPath(process.PIDFile))
	db.role.Unlock()
	check(t, err)
	c.until("the node's own server", func() error {
		if !db.server.Ready() || process.Serves(theirs, db.server.Data()) {
			return errors.New("it does not run alone")
		}
		return nil
	})
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")
}

// A dry run and a refusal leave a server as it was. What a restore or another tool leaves does no harm.
func TestAdoptionChecksFirst(t *testing.T) {
	c := emptyCluster(t)
	old, s := c.oldServer()
	for _, statement := range []string{"CREATE UNLOGGED TABLE u ()",
		"SELECT pg_create_physical_replication_slot('theirs')",
		"ALTER SYSTEM SET recovery_target_time = '2001-01-01'", "ALTER SYSTEM SET recovery_target_action = promote",
		"ALTER SYSTEM SET synchronous_standby_names = 'gone'", "ALTER SYSTEM SET primary_slot_name = 'gone'"} {
		_, err := s.Programs().Run(c.within(), "psql", "-h", filepath.Join(c.dir, "etc"), "-p", "1", "-U", AdminRole, "-c",
			statement)
		check(t, err)
	}
	cfg := Config{NodeID: 1, Dir: filepath.Join(c.dir, "1"), Bin: c.bin, Addr: c.addrs[0], Adopt: old,
		Password: protocol.NewSecret("x")}
	changes, refusal := CheckAdoption(t.Context(), cfg)
	_, err := s.Programs().Run(c.within(), "pg_ctl", "-D", old, "-w", "stop")
	check(t, err)
	for _, want := range []string{"physical slot theirs is dropped", "sequences (1) are emptied", "shut it down"} {
		if got := fmt.Sprint(changes, refusal); !strings.Contains(got, want) || files.Exists(cfg.Dir) {
			t.Errorf("the dry run does not say %q, or has made a directory: %s", want, got)
		}
	}
	before := contentOf(wal.ControlPath(old))
	check(t, s.Account().WriteFile(filepath.Join(old, "recovery.signal"), nil))
	if _, err := Open(t.Context(), cfg); err == nil || contentOf(wal.ControlPath(old)) != before ||
		files.Exists(filepath.Join(old, "postgresql.conf")) {
		t.Fatalf("an unfinished restore is adopted or changed: %v", err)
	}
	check(t, os.Remove(filepath.Join(old, "recovery.signal")))
	c.nodes = append(c.nodes, c.open(1, func(cfg *Config) { cfg.Adopt = old }), c.open(2, nil))
	c.must(c.elect(2, 1, 2), "INSERT INTO t VALUES (0)")
	c.untilRows(2, "1001")
}

// Orders reach other nodes, keep the roles, and leave a server with a faulty configuration running.
func TestOrders(t *testing.T) {
	c := workingCluster(t, "")
	dir := c.nodes[1].server.Dir
	for _, id := range []protocol.NodeID{2, 1} {
		c.must(id, "ALTER SYSTEM SET work_mem = '9MB'")
		c.must(id, "ALTER SYSTEM SET max_connections = 40")
		c.must(id, "ALTER SYSTEM SET shared_buffers = '17MB'")
		check(t, Reload(c.within(), dir, id))
		c.untilAnswer(id, "SHOW work_mem", "9MB")
		var shown atomic.Bool
		own := c.nodes[id-1].operations
		own.UseOperations(func() ops.Running { shown.CompareAndSwap(false, own.Restarting()); return nil })
		if check(t, Restart(c.within(), dir, id)); !shown.Load() || own.Restarting() {
			t.Errorf("node %d has shown its restart: %v, and still does: %v", id, shown.Load(), own.Restarting())
		}
		if got := c.must(id, "SHOW shared_buffers")[0][0]; got != "17MB" {
			t.Errorf("node %d has %s after its restart", id, got)
		}
	}
	c.untilAnswer(1, "INSERT INTO t VALUES (2); SHOW max_connections", "40")
	c.configure(3, "shared_bufers = 1")
	if err := Restart(c.within(), dir, 3); err == nil || !strings.Contains(err.Error(), "shared_bufers") {
		t.Errorf("a restart with a typo: %v", err)
	}
	c.untilRows(3, "2")

	if Recopy(c.within(), c.nodes[0].server.Dir) == nil {
		t.Error("the primary accepts an order to replace its data")
	}
	check(t, errors.Join(c.nodes[1].Close(), os.RemoveAll(c.nodes[1].server.WAL().Path)))
	c.reopen(2)
	c.demote(2, 2, 1)
	c.untilFault(2, "postgres recopy")
	check(t, Recopy(c.within(), dir))
	c.untilRows(2, "2")
}
