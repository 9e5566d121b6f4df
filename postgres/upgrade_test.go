package postgres

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// The steps of the guide lead from an earlier major version to the one under test.
func TestMajorUpgrade(t *testing.T) {
	next := emptyCluster(t)
	t.Setenv("AIONDB_TEST_PG_BIN", os.Getenv("AIONDB_TEST_PG_FROM")) // or the installed one
	from, _ := process.Find(emptyCluster(t).bin)
	s, err := newHome(Config{Bin: next.bin})
	if check(t, err); s.Programs().Major <= from.Major || from.Major >= 17 {
		t.Skip("needs PostgreSQL 15 or 16, and a later version: make postgres-short")
	}
	c := workingCluster(t, "")
	check(t, errors.Join(c.nodes[1].Close(), c.nodes[2].Close(), c.nodes[0].Demote(c.within(),
		failover.Demotion{Epoch: 2}),
		c.nodes[0].Close()))
	work := c.makeDir("work")
	data := filepath.Join(work, "new")
	for _, args := range [][]string{
		{"initdb", "-D", data, "-U", AdminRole, "--encoding=UTF8", "--locale=C", "--lc-ctype=C.UTF-8", "--data-checksums",
			"--wal-segsize=4", "--no-sync"},
		{"pg_upgrade", "-b", c.bin, "-d", c.nodes[0].server.Data(), "-D", data, "-U", AdminRole, "--no-sync"},
	} {
		cmd := s.Programs().Command(t.Context(), args[0], args[1:]...)
		cmd.Dir = work
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args[0], err, out)
		}
	}
	next.nodes = append(next.nodes, next.open(1, func(cfg *Config) { cfg.Adopt = data }), next.open(2, nil))
	next.must(next.elect(2, 1, 2), "INSERT INTO t VALUES (2)")
	next.untilRows(2, "2")
}

// A backup of a cluster is restored to a point between two failovers, and becomes a new cluster.
func TestPointInTimeRestore(t *testing.T) {
	c := workingCluster(t, "archive_mode = on\narchive_command = 'mkdir -p ../../2/archive && cp %p ../../2/archive/%f'")
	s, backup := c.nodes[0].server, c.makeDir("backup")
	run := func(name string, args ...string) {
		t.Helper()
		_, err := s.Programs().Run(c.within(), name, args...)
		check(t, err)
	}
	run("pg_basebackup", "-h", s.Dir, "-p", strconv.Itoa(s.Port), "-U", AdminRole, "-D", backup, "-c", "fast", "-N")
	c.untilRecorded(1, 2, 3) // or the next primary could take a file from before its copy for lost
	c.must(1, "INSERT INTO t VALUES (2)")
	c.kill(1)
	primary := c.elect(5, 2, 3)
	c.must(primary, "INSERT INTO t VALUES (3)")
	c.must(primary, "SELECT pg_create_restore_point('before'); DROP TABLE t")
	c.switchWAL(primary) // the next fork is then beyond all that the restored server writes
	c.switchWAL(primary)
	primary = c.elect(6, 2, 3)
	c.must(primary, "CREATE TABLE later ()")
	archive := c.nodes[1].server.Path("archive")
	c.untilRecorded(primary) // the histories of unused epochs follow the WAL
	check(t, errors.Join(c.nodes[1].Close(), c.nodes[2].Close()))

	check(t, s.Account().WriteFile(filepath.Join(backup, "recovery.signal"), nil))
	check(t, s.Account().WriteFile(filepath.Join(backup, "postgresql.auto.conf"), []byte("restore_command = 'cp "+archive+
		"/%f %p'\nrecovery_target_name = before\nrecovery_target_action = promote\narchive_mode = off\n")))
	run("pg_ctl", "start", "-D", backup, "-l", backup+"/log", "-o", "-c listen_addresses= -k "+backup)
	defer s.Programs().Run(context.Background(), "pg_ctl", "stop", "-D", backup, "-m", "immediate")
	c.until("the end of the restore", func() error {
		if control, err := wal.ReadControlHead(backup); err != nil || control.State != wal.InProduction {
			return errors.New(process.LastComplaint(backup + "/log"))
		}
		return nil
	})
	run("pg_ctl", "stop", "-D", backup)

	next := emptyCluster(t)
	next.nodes = append(next.nodes, next.open(1, func(cfg *Config) { cfg.Adopt = backup }), next.open(2, nil))
	next.must(next.elect(8, 1, 2), "INSERT INTO t VALUES (4)")
	next.untilRows(2, "4")
}

// withBrokenArchive returns a cluster whose archive is complete, and fails from now on.
func withBrokenArchive(t *testing.T) *cluster {
	c := workingCluster(t, "archive_mode = on\narchive_command = 'test ! -d ../../broken'")
	check(t, c.nodes[0].archive.Try(c.within()))
	c.makeDir("broken")
	c.must(1, "INSERT INTO t VALUES (2)")
	return c
}

func TestRehearsalTriesAnIdleArchive(t *testing.T) {
	t.Parallel()
	c := withBrokenArchive(t)
	if err := c.nodes[0].archive.Try(c.within()); err == nil || !strings.Contains(err.Error(), "archiving fails") {
		t.Errorf("the trial ends with %v", err)
	}
}

// The archive fails when the primary has stopped. That ends the conversion before it runs a program.
func TestConversionNeedsTheArchive(t *testing.T) {
	t.Parallel()
	c := withBrokenArchive(t)
	db := c.nodes[0]
	db.role.Update(func(cur *role.Standing) { cur.Upgrading = true })
	check(t, db.PrepareHandover(c.within(), failover.Handover{Progress: func(string) {}}))
	check(t, db.StopWrites(c.within()))
	o := upgrade.Order{Request: upgrade.Request{Version: db.server.Programs().Major + 1}, Source: 1, Epoch: 2}
	sealed, err := db.Upgrade(c.within(), upgrade.Seal, o)
	check(t, err)
	o.End = sealed.End
	_, err = db.Upgrade(c.within(), upgrade.Convert, o)
	if err == nil || !strings.Contains(err.Error(), "archive_command fails") {
		t.Errorf("the conversion ends with %v", err)
	}
}
