package postgres

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// backUp takes a base backup of a node without its WAL, as backup tools do.
func (c *cluster) backUp(id protocol.NodeID, name string) string {
	c.t.Helper()
	s, dir := c.nodes[id-1].server, c.makeDir(name)+"/data"
	_, err := s.Programs().Run(c.within(), "pg_basebackup", "-h", s.Dir, "-p", strconv.Itoa(s.Port), "-U", AdminRole,
		"-D", dir,
		"-X", "none", "-c", "fast", "--no-sync")
	check(c.t, err)
	return dir
}

// restore stops a node, lets a function fill its data directory, and opens the node again.
func (c *cluster) restore(id protocol.NodeID, fill func(data string) error) {
	c.t.Helper()
	data := c.nodes[id-1].server.Data()
	check(c.t, errors.Join(c.nodes[id-1].Close(), os.RemoveAll(data)))
	check(c.t, fill(data))
	c.nodes[id-1] = c.open(id, nil)
}

func (c *cluster) lacksPosition(id protocol.NodeID) {
	c.t.Helper()
	if p, err := c.nodes[id-1].Position(c.within()); err == nil {
		c.t.Fatalf("node %d votes with %v", id, p)
	}
}

// forgetWAL makes the primary remove all WAL up to now, once the archive has it.
func (c *cluster) forgetWAL(primary protocol.NodeID) {
	c.t.Helper()
	last := c.switchWAL(primary)
	c.until("the removal of "+last, func() error {
		c.switchWAL(primary)
		c.must(primary, "CHECKPOINT")
		if files.Exists(filepath.Join(c.nodes[primary-1].server.WAL().Path, last)) {
			return errors.New("it exists")
		}
		return nil
	})
}

const forgetful = "wal_keep_size = 0\naiondb_ha.slot_limit = '1MB'\n"

// The backup is from before a failover, and the primary has removed the WAL since.
func TestReplicaFromABackup(t *testing.T) {
	c := newCluster(t)
	archive := c.makeDir("archive")
	c.work(forgetful + "archive_mode = on\narchive_command = 'cp %p " + archive + "/%f'")
	backup := c.backUp(1, "backup")
	c.must(1, "INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
	}
	c.untilAnswer(1, "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'", "0")
	c.kill(1)
	primary := c.elect(3, 2, 3)
	c.must(primary, "INSERT INTO t VALUES (3)")
	c.forgetWAL(primary)

	c.restore(1, func(data string) error { return os.Rename(backup, data) })
	marker := c.nodes[0].server.DataPath("restored")
	check(t, c.nodes[0].server.Account().WriteFile(marker, nil))
	if _, err := c.nodes[0].Position(c.within()); !errors.Is(err, failover.ErrStarting) {
		t.Fatalf("a node with an old backup has a position: %v", err)
	}
	c.demote(1, 3, primary)
	c.untilFault(1, "has already been removed")
	c.untilWarning(1, "postgres recopy")
	c.lacksPosition(1)

	c.configure(1, "restore_command = 'cp "+archive+"/%f %p'")
	c.reopen(1)
	c.demote(1, 3, primary)
	c.untilAnswer(primary, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
	c.untilRows(1, "3")
	c.untilAnswer(1, "SHOW restore_command", "")
	if p := c.position(1); p.Timeline != 3 || !files.Exists(marker) {
		t.Errorf("the position is %v, and the restored data is kept: %v", p, files.Exists(marker))
	}
}

func TestBackupFromAnotherHistoryIsKept(t *testing.T) {
	c := workingCluster(t, "")
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Fence(c.within(), 3))
	}
	backup := c.backUp(1, "backup") // its checkpoint reaches no replica
	c.kill(1)
	primary := c.elect(3, 2, 3)
	c.restore(1, func(data string) error { return os.Rename(backup, data) })
	c.demote(1, 3, primary)
	c.untilFault(1, "not in the history of the primary")
	c.lacksPosition(1)
}

// With the type standby, pgBackRest writes a restore_command. With none, as in the manual, the cluster's applies.
func TestReplicaFromPgBackRest(t *testing.T) {
	for _, kind := range []string{"standby", "none"} {
		t.Run(kind, func(t *testing.T) { restoreWithPgBackRest(t, kind) })
	}
}

func restoreWithPgBackRest(t *testing.T, kind string) {
	program, err := exec.LookPath(cmp.Or(os.Getenv("PGBACKREST"), "pgbackrest"))
	if err != nil {
		t.Skip("pgBackRest is not installed")
	}
	c := newCluster(t)
	s, home := c.nodes[0].server, c.makeDir("pgbackrest")
	check(t, s.Account().WriteFile(home+"/conf", fmt.Appendf(nil, "[global]\nrepo1-path=%[1]s/repo\nlock-path=%[1]s\n"+
		"spool-path=%[1]s\nlog-level-file=off\nstart-fast=y\ncompress-type=none\n[db]\npg1-path=%[2]s\n"+
		"pg1-socket-path=%[3]s\npg1-port=%[4]d\npg1-user=postgres\n", home, s.Data(), s.Dir, s.Port)))
	common := []string{"--config=" + home + "/conf", "--stanza=db"}
	run := func(args ...string) error {
		cmd := s.Programs().Command(c.within(), "pgbackrest", append(common, args...)...)
		cmd.Path, cmd.Args[0] = program, program
		if out, err := cmd.CombinedOutput(); err != nil {
			return process.CommandError(out, err)
		}
		return nil
	}
	if out, _ := exec.Command(program, "version").Output(); s.Programs().Major > 15 && string(out) < "pgBackRest 2.55" {
		t.Skip("pgBackRest is too old for this PostgreSQL")
	}
	command := program + " " + strings.Join(common, " ")
	settings := forgetful + "archive_mode = on\narchive_command = '" + command + " archive-push %p'"
	if kind == "none" {
		settings += "\nrestore_command = '" + command + " --pg1-path=$PWD archive-get %f %p'"
	}
	c.work(settings)
	check(t, run("stanza-create"))
	check(t, run("backup"))
	c.must(1, "INSERT INTO t VALUES (2)")
	c.forgetWAL(1)
	c.restore(3, func(data string) error { return run("restore", "--pg1-path="+data, "--type="+kind) })
	c.lacksPosition(3)
	c.demote(3, 2, 1)
	c.untilRows(3, "2")
	c.untilAnswer(3, "SHOW restore_command", "")
	c.untilAnswer(3, "SELECT count(*) FROM pg_file_settings WHERE name = 'restore_command'", "1")
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
	if label := contentOf(c.nodes[2].server.DataPath(process.LabelFile + ".old")); !strings.Contains(label, "pgBackRest") {
		t.Errorf("the replica has other data than the backup: %s", label)
	}
}

// The node keeps running, has no vote, and names the command that helps.
func TestDamagedReplica(t *testing.T) {
	c := workingCluster(t, "")
	s := c.nodes[2].server
	control := wal.ControlPath(s.Data())
	for name, damage := range map[string]func(wal string) error{
		"an empty pg_control":   func(string) error { return os.Truncate(control, 0) },
		"a pg_control of zeros": func(string) error { return os.WriteFile(control, make([]byte, wal.PageSize), 0o600) },
		"no pg_control":         func(string) error { return os.Remove(control) },
		"an empty WAL file":     func(wal string) error { return os.Truncate(wal, 0) },
	} {
		t.Log(name)
		c.switchWAL(1)
		c.must(1, "INSERT INTO t VALUES (2)")
		last := c.must(1, "SELECT pg_walfile_name(pg_current_wal_flush_lsn()), count(*) FROM t")[0]
		c.untilRows(3, last[1])
		id := c.nodes[2].Contents().ID
		c.kill(3)
		check(t, damage(filepath.Join(s.WAL().Path, last[0])))
		c.nodes[2] = c.open(3, nil)
		c.demote(3, 2, 1)
		c.untilFault(3, "aiondb-ha postgres recopy")
		if c.lacksPosition(3); c.nodes[2].Contents().ID != id {
			t.Errorf("%s: the database is %q, and was %q", name, c.nodes[2].Contents().ID, id)
		}
		check(t, Recopy(c.within(), s.Dir))
		c.untilRows(3, last[1])
		c.position(3)
	}
}

// The cluster does not go back because one node was restored to a point in time, and that node says so.
func TestRecoveryTargetIsNotIgnoredSilently(t *testing.T) {
	c := workingCluster(t, "")
	backup := c.backUp(1, "backup")
	c.must(1, "SELECT pg_create_restore_point('before'); DELETE FROM t")
	owner := c.nodes[2].server.Account()
	check(t, errors.Join(owner.WriteFile(backup+"/recovery.signal", nil),
		owner.WriteFile(backup+"/postgresql.auto.conf", []byte("recovery_target_name = 'before'\n"))))
	c.restore(3, func(data string) error { return os.Rename(backup, data) })
	c.untilWarning(3, "ignores recovery_target_name")
	c.untilWarning(3, "finish the restore without the nodes") // there is no primary yet

	store := c.nodes[2].store
	if err := store.NoteRestore(protocol.NewWriteQuorum([]protocol.NodeID{3}, nil)); err == nil ||
		!strings.Contains(err.Error(), "is not finished") {
		t.Errorf("the only node of a cluster would start on this data: %v", err)
	}
	c.demote(3, 2, 1)
	c.untilRows(3, "0")
	c.untilWarning(3, "ignores recovery_target_name")
}
