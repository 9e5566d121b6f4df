package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// strictArchive refuses every second copy, and every file while the directory "down" exists.
const strictArchive = "archive_command = 'test ! -e ../../down && " +
	"test ! -f ../../archive/%f && cp %p ../../archive/%f'\n"

// shareNotes carries the notes of a node as the core does.
func (c *cluster) shareNotes(db *DB) {
	c.noting.Store(db.server.Node, db)
	db.ShareArchive(archiving.Peers{History: c.promotions.Look, Notes: func() map[protocol.NodeID][]byte {
		notes := map[protocol.NodeID][]byte{}
		for _, id := range others(db.server.Node) {
			if other, open := c.noting.Load(id); open && other == nil { // an earlier release
				notes[id] = nil
			} else if open && other.(*DB).role.Life.Err() == nil {
				notes[id] = other.(*DB).archive.Note()
			}
		}
		return notes
	}})
}

// archivingCluster returns a workingCluster in which only slots keep WAL, and whose archive is complete.
func archivingCluster(t *testing.T, settings string) *cluster {
	c := newCluster(t)
	c.makeDir("archive")
	c.work("archive_mode = on\nwal_keep_size = 0\nautovacuum = off\n" + settings)
	c.untilRecorded(1, 2, 3)
	return c
}

// untilRecorded completes a file on a primary, and waits until some replicas know that the archive has all WAL.
func (c *cluster) untilRecorded(primary protocol.NodeID, replicas ...protocol.NodeID) {
	c.t.Helper()
	c.switchWAL(primary)
	check(c.t, c.nodes[primary-1].archive.Flush(c.within()))
	end := c.nodes[primary-1].archive.State().CompleteTo
	for _, id := range replicas {
		c.until("the record of a replica", func() error {
			if from, _ := c.nodes[id-1].archive.Retains(); from < end ||
				!strings.Contains(string(c.nodes[id-1].archive.Note()), "since") {
				return fmt.Errorf("node %d has %s", id, c.nodes[id-1].archive.Note())
			}
			return nil
		})
	}
}

func (c *cluster) archived(name string) string { return filepath.Join(c.dir, "archive", name) }

func (c *cluster) untilArchived(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.until("the archive", func() error { _, err := os.Stat(c.archived(name)); return err })
	}
}

func (c *cluster) untilSpooled(name string, ids ...protocol.NodeID) {
	c.t.Helper()
	for _, id := range ids {
		c.until("the spool", func() error { _, err := os.Stat(c.nodes[id-1].server.Path("unarchived/" + name)); return err })
	}
}

// untilAboutArchive waits until a node has exactly some codes among its findings about the archive.
func (c *cluster) untilAboutArchive(id protocol.NodeID, want ...string) {
	c.t.Helper()
	c.until(fmt.Sprintf("the findings %q of node %d", want, id), func() error {
		got := slices.DeleteFunc(c.nodes[id-1].Condition().Findings, func(f protocol.Finding) bool {
			return !strings.Contains(f.Code, "archive") && f.Code != codes.PostgresBackupNeeded
		})
		if !slices.EqualFunc(got, want, func(f protocol.Finding, code string) bool { return f.Code == code }) {
			return fmt.Errorf("it has %v", got)
		}
		return nil
	})
}

const baseBackup = "SELECT pg_backup_start('nightly', true); SELECT pg_backup_stop()"

// The primary is lost while the archive is down. Its successor has kept one file through a restart and a restartpoint,
// the other replica one through a new copy, and a third is on no node.
func TestArchiveOutlivesItsPrimary(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strictArchive)
	down := c.makeDir("down")
	lost, onThird, onSecond := c.switchWAL(1), c.switchWAL(1), c.switchWAL(1)
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (2)")
	c.untilAboutArchive(1, codes.PostgresArchiveFailing)
	c.untilRows(3, "2")
	c.until("the slot of node 2", func() error {
		if _, segments := c.nodes[1].archive.Retains(); segments != 3 {
			return fmt.Errorf("it keeps %d segments", segments)
		}
		return nil
	})
	c.untilAnswer(2, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '"+data.ArchiveSlot+"'", "1")
	c.reopen(2)
	if !files.Exists(c.nodes[1].server.DataPath("pg_replslot/" + data.ArchiveSlot)) {
		t.Error("the slot has not survived a restart")
	}
	c.demote(2, 2, 1)
	check(t, errors.Join(os.Remove(c.nodes[2].server.DataPath("pg_wal/"+lost)),
		os.Remove(c.nodes[2].server.DataPath("pg_wal/"+onSecond)), c.nodes[2].follower.OrderCopy()))
	c.until("the copy", func() error {
		if c.nodes[2].role.Look().Recopy != 0 {
			return errors.New("it goes on")
		}
		return nil
	})
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (3)")
	c.untilRows(2, "3")
	c.untilRows(3, "3")
	c.must(2, "CHECKPOINT")
	c.untilAnswer(2, "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = '"+data.ArchiveSlot+"'",
		wal.FormatLSN(c.nodes[0].archive.State().CompleteTo))
	check(t, errors.Join(os.Remove(c.nodes[1].server.DataPath("pg_wal/"+lost)),
		os.Remove(c.nodes[1].server.DataPath("pg_wal/"+onThird))))

	c.kill(1)
	check(t, os.Remove(down))
	next := c.elect(5, 2, 3)
	c.untilArchived(onSecond, onThird, "00000003.history")
	c.untilWarning(next, "lacks the WAL file "+lost+", which no running node has")
	if s := c.nodes[next-1].Condition().Archive; !s.NeedsBackup || s.LagBytes == 0 || !s.LastBackup.IsZero() {
		t.Errorf("the state is %+v", s)
	}
	if l, err := (wal.Dir{Path: c.archived("")}).Lineage(4); err != nil || len(l) != 3 || l[1].End != c.history[1].LSN {
		t.Errorf("the history of an unused epoch is %v, %v", l, err)
	}
	db := c.nodes[next-1]
	unfinished := db.server.Path(archiving.Unfinished)
	check(t, os.MkdirAll(unfinished, 0o700))
	c.must(next, "SELECT pg_backup_start('pgBackRest backup', true); SELECT pg_backup_stop()")
	rounds, cancel := context.WithTimeout(c.within(), time.Second)
	defer cancel()
	if db.archive.Flush(rounds) == nil || !db.Condition().Archive.NeedsBackup {
		t.Error("a backup counts although its tool has not finished")
	}
	check(t, os.Remove(unfinished))
	c.untilAboutArchive(next)
	c.reopen(1) // older backups still get their file
	c.demote(1, 5, next)
	c.untilArchived(lost)
}

// The archive has a torn copy of one file, and a whole one of another. Later a recovery skips a lost site's timeline.
func TestArchiveRefusesFiles(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strictArchive+"restore_command = 'cp ../../archive/%f %p'\naiondb_ha.slot_limit = '6MB'")
	s, down := c.nodes[0].server, c.makeDir("down")
	torn, whole, later := c.switchWAL(1), c.switchWAL(1), c.switchWAL(1)
	c.untilAboutArchive(1, codes.PostgresArchiveFailing, codes.PostgresArchiveLimit)
	if !files.Exists(s.DataPath("pg_wal/archive_status/" + torn + ".ready")) {
		t.Error("a segment has left the queue while the archive is down")
	}
	check(t, errors.Join(s.Account().WriteFile(c.archived(torn), nil),
		s.Account().CopyFile(s.DataPath("pg_wal/"+whole), c.archived(whole)), os.Remove(down)))
	c.untilArchived(later)
	c.untilAboutArchive(1, codes.PostgresArchiveHole)
	c.untilWarning(1, "refuses the WAL file "+torn)
	c.must(1, baseBackup)
	c.untilAboutArchive(1)
	c.untilSpooled(torn, 1, 2, 3)

	partial := c.must(1, "INSERT INTO t VALUES (2); SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0][0]
	check(t, s.Account().WriteFile(c.archived(partial+wal.PartialSuffix), nil))
	c.kill(1)
	next := c.elect(1003, 2, 3)
	c.untilArchived(c.switchWAL(next))
	c.untilWarning(next, "no base backup was taken since")
	c.must(next, baseBackup)
	c.untilAboutArchive(next)
	if histories, _ := files.List(c.archived(""), "", ".history"); len(histories) != 2 {
		t.Errorf("the archive has the histories %q", histories)
	}
	check(t, os.Remove(c.archived(torn))) // older backups still get their file
	c.untilRecorded(next)
	c.until("the refused file", func() error {
		// An attempt from before the removal can fail after a Flush has begun, and the next would wait for a minute.
		check(t, c.nodes[next-1].archive.Flush(c.within()))
		_, err := os.Stat(c.archived(torn))
		return err
	})
}

// The replicas learn what a primary without a record has archived. Its spool is sent after its upgrade, without the
// placeholder and the damaged segment in it.
func TestArchiveBesideAnEarlierRelease(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strictArchive)
	c.noting.Store(protocol.NodeID(1), nil)
	c.must(1, baseBackup)
	c.untilRecorded(1, 2, 3)
	if note, err := archiving.ParseNote(c.nodes[1].archive.Note()); err != nil || note.Backup.Stop == 0 {
		t.Errorf("a replica knows no backup: %+v, %v", note, err)
	}
	s, down := c.nodes[0].server, c.makeDir("down")
	name, damaged := c.switchWAL(1), "000000020000000000000099"
	for _, db := range c.nodes {
		check(t, db.Close())
	}
	status := s.DataPath("pg_wal/archive_status/" + name)
	check(t, errors.Join(os.Remove(s.Path("archived")), s.Account().MakeDir(s.Path("unarchived")),
		s.Account().CopyFile(s.DataPath("pg_wal/"+name), s.Path("unarchived/"+name)),
		os.Rename(status+".ready", status+".done"),
		s.Account().WriteFile(s.Path("unarchived/00000009.history"), []byte(wal.UnusedEpoch)),
		s.Account().WriteFile(s.Path("unarchived/"+damaged), nil), os.Remove(down)))
	c.reopen(1)
	c.untilArchived(name)
	c.untilWarning(1, damaged+" is damaged")
	if files.Exists(s.Path("unarchived/00000009.history")) || files.Exists(c.archived("00000009.history")) {
		t.Error("the placeholder is still there")
	}
}

func TestArchiveLibraryGetsInheritedFiles(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	dir := c.makeDir("archive")
	c.work("archive_mode = on\narchive_library = basic_archive\nbasic_archive.archive_directory = '" + dir + "'")
	c.untilRecorded(1, 2, 3)
	check(t, os.Chmod(dir, 0o500))
	name := c.switchWAL(1)
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilAboutArchive(1, codes.PostgresArchiveFailing)
	c.kill(1)
	check(t, os.Chmod(dir, 0o700))
	next := c.elect(4, 2, 3)
	c.untilArchived(name, "00000003.history")
	if c.untilRecorded(next); wal.IsUnused(c.archived("00000003.history")) {
		t.Error("the archive has a placeholder")
	}

	refused := c.must(next, "INSERT INTO t VALUES (3); SELECT pg_walfile_name(pg_current_wal_insert_lsn())")[0][0]
	check(t, c.nodes[next-1].server.Account().WriteFile(c.archived(refused), nil))
	c.switchWAL(next)
	c.untilArchived(c.switchWAL(next))
	c.untilSpooled(refused, next)
}

// Only the primary has lost its access to the archive.
func TestArchiveThroughAReplica(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strings.Replace(strictArchive, "../../down", "../down", 1))
	check(t, os.Mkdir(c.nodes[0].server.Path("down"), 0o700))
	first, second := c.switchWAL(1), c.switchWAL(1)
	c.untilAboutArchive(1, codes.PostgresArchiveFailing)
	c.untilArchived(first, second)
	c.untilAnswer(1, "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'", "0")
}

// The command hangs without a failure. The wait of a file counts, and not the age of the epoch.
func TestArchiveThatLagsIsAFinding(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, "archive_command = 'while test -e ../../slow; do sleep 0.2; done'")
	defer os.Remove(c.makeDir("slow"))
	name, past := c.switchWAL(1), time.Now().Add(-time.Hour)
	c.must(1, "INSERT INTO t VALUES (2)")
	for i, db := range c.nodes {
		c.untilRows(protocol.NodeID(i+1), "2")
		check(t, os.Chtimes(db.server.DataPath("pg_wal/"+name), past, past))
	}
	c.untilWarning(1, "over a minute behind")
	c.kill(1)
	next := c.elect(3, 2, 3)
	c.untilWarning(next, "since the primary changed")
	if s := c.nodes[next-1].archive.State(); s.LagSeconds < time.Hour.Seconds() {
		t.Errorf("the state is %+v", s)
	}
}

// The replicas learn of the backup, but do not get its WAL.
func TestAbandonedBackupNeedsAnother(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strictArchive)
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Fence(c.within(), 3))
	}
	c.must(1, baseBackup)
	for _, id := range others(1) {
		c.until("the record of a replica", func() error {
			if note, err := archiving.ParseNote(c.nodes[id-1].archive.Note()); note.Backup.Stop == 0 {
				return errors.Join(fmt.Errorf("node %d knows no backup", id), err)
			}
			return nil
		})
	}
	c.kill(1)
	next := c.elect(3, 2, 3)
	c.untilWarning(next, "WAL that a failover has abandoned")
	if s := c.nodes[next-1].archive.State(); !s.NeedsBackup || !s.LastBackup.IsZero() {
		t.Errorf("the state is %+v", s)
	}
	c.must(next, baseBackup)
	c.untilAboutArchive(next)
}

func TestDiscardedWALNeedsABackup(t *testing.T) {
	t.Parallel()
	c := archivingCluster(t, strictArchive)
	db := c.nodes[0]
	backUp := func() {
		c.must(1, baseBackup)
		check(t, db.archive.Flush(c.within()))
		c.untilAboutArchive(1)
	}
	alter := func(change, discards string) {
		c.must(1, "ALTER SYSTEM "+change)
		c.must(1, "SELECT pg_reload_conf()")
		c.untilAnswer(1, "SELECT current_setting('archive_command') = 'true'", discards)
		c.untilRecorded(1)
	}
	backUp()
	alter("SET archive_command = 'true'", "t")
	alter("RESET archive_command", "f")
	if !db.archive.State().NeedsBackup {
		t.Fatal("the backup from before the hole counts")
	}
	backUp()
	check(t, os.MkdirAll(db.server.Path(archiving.FirstUnfinished), 0o700))
	c.untilAboutArchive(1, codes.PostgresBackupNeeded)
}
