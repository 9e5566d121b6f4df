package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// untilRestartFault waits until a node says that its server would not start for a reason, or that it would if that
// is "".
func untilRestartFault(c *cluster, db *DB, want string) {
	c.t.Helper()
	c.until(fmt.Sprintf("the restart fault %q", want), func() error {
		db.applier.Wake.Ring()
		db.updates.Check(c.within())
		if got := db.Condition().RestartFault; !strings.Contains(got, want) || want == "" && got != "" {
			return fmt.Errorf("it is %q", got)
		}
		return nil
	})
}

func TestMistakeInFilesIsReportedBeforeARestart(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[0]
	running := db.server.Current()
	for _, mistake := range []struct{ file, line, want string }{
		{"postgresql.auto.conf", `shared_preload_libraries = '""'`, "could not access file"},
		{"postgresql.auto.conf", "shared_buffers = 7TB", "shared memory"},
		{conf.MainFile, "wrok_mem = 1MB", "wrok_mem"},
		{conf.MainFile, "wal_level = minimal", "wal_level"},
		{conf.MainFile, "include = 'missing.conf'", "missing.conf"},
		{conf.RulesFile, "host all all 10.0.0.0/99 md5", "invalid CIDR"},
		{conf.CertificateFile, "", conf.CertificateFile},
	} {
		path := db.server.DataPath(mistake.file)
		good, bad := contentOf(path), "broken"
		if mistake.line != "" {
			bad = good + mistake.line + "\n"
		}
		check(t, db.server.Account().WriteFile(path, []byte(bad)))
		untilRestartFault(c, db, mistake.want)
		c.untilWarning(1, mistake.want)
		err := db.PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}})
		if err == nil || !strings.Contains(err.Error(), mistake.want) {
			t.Errorf("a handover with %+v: %v", mistake, err)
		}
		check(t, db.server.Account().WriteFile(path, []byte(good)))
		untilRestartFault(c, db, "")
	}
	if db.server.Current() != running {
		t.Error("the server has been restarted")
	}

	t.Log("a restart right after the repair does not meet the old verdict")
	replica := c.nodes[1]
	c.configure(2, "wrok_mem = 1MB")
	untilRestartFault(c, replica, "wrok_mem")
	c.edit(2, conf.MainFile, func(text string) string { return strings.ReplaceAll(text, "wrok_mem", "work_mem") })
	check(t, replica.obey(dryPrefix+restartOrder))
}

func TestEmptiedDataDirectoryIsCopiedAgain(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[1]
	own, foreign := db.server.DataPath(conf.File), db.server.DataPath("notes.txt")

	t.Log("the node adds no file to a directory without a database")
	check(t, errors.Join(os.Remove(db.server.DataPath("PG_VERSION")), os.Remove(own)))
	c.untilUnused(2, map[string]string{"work_mem": "7MB"}, map[string]string{"work_mem": conf.RefusedHere})
	if files.Exists(own) {
		t.Errorf("the node has written %s", own)
	}

	t.Log("an operator's file is kept, and recopy says so")
	check(t, db.Close())
	entries, err := filepath.Glob(db.server.DataPath("*"))
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(entry))
	}
	check(t, errors.Join(err, os.WriteFile(own, nil, 0o600), os.WriteFile(foreign, nil, 0o600)))
	c.nodes[1] = c.open(2, nil)
	c.demote(2, 2, 1)
	c.untilFault(2, "move it elsewhere")
	if err := c.nodes[1].follower.OrderCopy(); err == nil || !strings.Contains(err.Error(), "move it elsewhere") {
		t.Errorf("the order to copy: %v", err)
	}

	t.Log("the node's own file is no obstacle")
	check(t, os.Remove(foreign))
	c.untilRows(2, "1")
}

func TestPrimaryWithoutItsFilesGivesWay(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[0]
	data := db.server.Data()
	c.until("the checkpoint that follows the first quorum", func() error {
		log, err := os.ReadFile(db.server.Path(process.LogFile))
		_, since, _ := strings.Cut(string(log), "is now a candidate")
		if !strings.Contains(since, "checkpoint complete") {
			return errors.Join(err, errors.New("it is not in the log"))
		}
		return nil
	})
	check(t, os.Rename(data, data+".away"))
	if c.untilFault(1, "are gone from"); !db.Condition().CannotCommit {
		t.Errorf("nothing makes the primary resign: %+v", db.Condition())
	}
	check(t, os.Rename(data+".away", data))
	c.untilFault(1, "")

	// A checkpoint can notice the loss before the node does. The server then crashes.
	conn := c.hold(1, "SELECT 1")
	check(t, os.Rename(data, data+".away"))
	if _, err := conn.Query(c.within(), "CHECKPOINT"); err == nil {
		t.Error("a checkpoint has succeeded without the files")
	}
	select {
	case <-c.failed:
	case <-c.within().Done():
		t.Error("the crash does not end the primacy")
	}
}

// The server of a killed node can take 5 s to end, and keeps its port until then. An operator may delete its data and
// start the node in that time.
func TestServerOnDeletedDataIsEnded(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shows the directory of a process")
	}
	c := workingCluster(t, "")
	s := c.nodes[1].server
	check(t, c.nodes[1].Close())
	_, err := s.Programs().Run(c.within(), "pg_ctl", "start", "-D", s.Data(), "-l", s.Path("left.log"),
		"-o", fmt.Sprint("-h ", s.Host, " -p ", s.Port, " -k ", s.Dir))
	check(t, err)
	left := process.OfServer(s.Data())
	t.Cleanup(func() {
		if t.Failed() {
			process.SignalAll(left, syscall.SIGKILL)
		}
	})
	process.SignalAll(left, syscall.SIGSTOP)
	check(t, os.RemoveAll(s.Data()))
	if others := process.OfServer(c.nodes[2].server.Data()); slices.Contains(others, left[0]) {
		t.Fatal("another node takes that server for its own")
	}

	check(t, os.RemoveAll(s.Dir))
	c.nodes[1] = c.open(2, nil)
	c.demote(2, 2, 1)
	c.untilRows(2, "1")
}
