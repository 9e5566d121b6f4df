package postgres

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// linkedBin returns a directory with links to the programs, beside which no guard is installed.
func (c *cluster) linkedBin() string {
	bin := filepath.Join(c.dir, "bin")
	check(c.t, os.Mkdir(bin, 0o755))
	for _, name := range process.ProgramNames {
		check(c.t, os.Symlink(filepath.Join(c.bin, name), filepath.Join(bin, name)))
	}
	return bin
}

// leaseFile returns a file without a lease.
func (c *cluster) leaseFile() string {
	path := filepath.Join(c.dir, "lease")
	writer, _, err := leasefile.Create(path, time.Minute)
	check(c.t, err)
	c.t.Cleanup(func() { _ = writer.Close() })
	return path
}

// untilGuard waits until a server runs with a module.
func (c *cluster) untilGuard(id protocol.NodeID, module string) {
	c.t.Helper()
	c.untilAnswer(id, "SHOW shared_preload_libraries", "libpqwalreceiver,"+strings.TrimSuffix(module, ".so"))
}

// replaceFile replaces a file as dpkg does.
func replaceFile(t *testing.T, path, text string) {
	t.Helper()
	check(t, errors.Join(os.WriteFile(path+".new", []byte(text), 0o755), os.Rename(path+".new", path)))
}

func pgConfig(t *testing.T, bin, flag string) string {
	t.Helper()
	out, err := exec.Command(filepath.Join(bin, "pg_config"), flag).Output()
	check(t, err)
	return strings.TrimSpace(string(out))
}

// Each module is built with a header that differs from the server's, as if a minor version had changed it.
func TestGuardRefusesChangedStructures(t *testing.T) {
	c := emptyCluster(t)
	good := buildGuard(t, c.bin, c.dir)
	module := contentOf(good)
	db := c.open(1, func(cfg *Config) { cfg.Bin, cfg.Guard, cfg.LeaseFile = c.linkedBin(), good, c.leaseFile() })
	c.nodes = append(c.nodes, db)
	c.promote(2, 1)
	const (
		senders, settings = "replication/walsender_private.h", "utils/guc_tables.h"
		queues, positions = `(\w+\s+SyncRepQueue\[\w+\];)`, `(XLogRecPtr\s+lsn\[\w+\];)`
	)
	headers := pgConfig(t, cmp.Or(os.Getenv("AIONDB_TEST_GUARD_BIN"), c.bin), "--includedir-server")
	for _, change := range []struct{ header, old, changed, want string }{
		{senders, positions, "XLogRecPtr added; $1", "the size of WalSndCtlData"},
		{senders, `(?s)` + queues + `(.*?)` + positions, "$3 $2 $1", "the queues of WalSndCtlData"},
		{senders, `(?s)` + positions + `(.*?)(WalSnd\s+walsnds)`, "$2 $1 $3", "the positions of WalSndCtlData"},
		{settings, `int\s+sourceline;`, "$0 void *added;", "the structures of its settings"},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, change.header)
		text := contentOf(filepath.Join(headers, change.header))
		text = regexp.MustCompile(change.old).ReplaceAllString(text, change.changed)
		check(t, errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
		replaceFile(t, good, contentOf(buildGuard(t, c.bin, dir)))
		if err := process.FindUpdate(db.server).Obstacle; err == nil || !strings.Contains(err.Error(), change.want) {
			t.Fatalf("with a change of %s, the obstacle to a restart is %v", change.want, err)
		}
	}
	check(t, db.Demote(c.within(), failover.Demotion{Epoch: 2}))
	c.untilFault(1, "the structures of its settings")

	t.Log("a module that works is used although the first one refuses")
	check(t, os.Mkdir(filepath.Join(c.dir, "lib"), 0o755))
	other := filepath.Join(c.dir, "lib", filepath.Base(good))
	replaceFile(t, other, module)
	db.role.Wake.Ring()
	c.untilGuard(1, other)
	replaceFile(t, other, module)
	if u := process.FindUpdate(db.server); !strings.Contains(u.News, "another build of aiondb_guard") {
		t.Errorf("after an update of the module: %+v", u)
	}
	replaceFile(t, other, module[:100])
	if err := process.FindUpdate(db.server).Obstacle; err == nil {
		t.Error("a module that is cut off is no obstacle to a restart")
	}
}

func TestNodeKeepsItsGuard(t *testing.T) {
	c := emptyCluster(t)
	bin, lease, lib := c.linkedBin(), c.leaseFile(), filepath.Join(c.dir, "lib")
	check(t, os.Mkdir(lib, 0o755))
	guard := buildGuard(t, c.bin, lib)
	c.nodes = append(c.nodes, c.open(1, func(cfg *Config) { cfg.Bin, cfg.Guard, cfg.LeaseFile = bin, guard, lease }))
	c.promote(2, 1)
	home := c.nodes[0].server.Home
	reopen := func(without bool) { // as a node does that has found no module
		c.nodes[0] = c.open(1, func(cfg *Config) { cfg.Bin, cfg.LeaseFile, cfg.WithoutGuard = bin, lease, without })
	}
	// A rewind removes the command line of the last server, and an earlier release has left nothing else.
	for _, lost := range []string{home.DataPath("postmaster.opts"), home.Path(process.HadGuardFile)} {
		check(t, errors.Join(c.nodes[0].Close(), os.Remove(lost), os.Rename(guard, guard+".away")))
		reopen(false)
		if c.untilFault(1, "install-guard"); c.nodes[0].server.Running() {
			t.Fatalf("without %s, the server runs without the guard", lost)
		}
		check(t, os.Rename(guard+".away", guard))
		c.untilGuard(1, guard)
	}

	check(t, c.nodes[0].Close())
	reopen(true)
	if c.untilAnswer(1, "SHOW shared_preload_libraries", ""); HadGuard(home.Dir) {
		t.Error("the node still needs the guard that it has given up")
	}
}

// An update brings a library for the WAL receiver that only the new postmaster can load. A script stands in for each
// program, and gives its postmaster a directory of libraries.
func TestReplicaFollowsAfterAnUpdateOfItsReceiver(t *testing.T) {
	for name, guarded := range map[string]bool{"with the guard": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			c := emptyCluster(t)
			bin, library := c.linkedBin(), filepath.Join(c.dir, "libpqwalreceiver.so")
			program := "#!/bin/sh\nexec " + c.bin + `/postgres "$@"`
			replaceFile(t, library, contentOf(filepath.Join(pgConfig(t, c.bin, "--pkglibdir"), filepath.Base(library))))
			replaceFile(t, bin+"/postgres", strings.Replace(program, "\n", "\n[ $1 = -D ] && set -- \"$@\" -c "+
				"'dynamic_library_path="+c.dir+":$libdir'\n", 1))
			c.nodes = append(c.nodes, c.open(1, nil), c.open(2, func(cfg *Config) {
				if cfg.Bin = bin; guarded {
					cfg.Guard, cfg.LeaseFile = buildGuard(t, c.bin, c.dir), c.leaseFile()
				}
			}))
			c.must(c.elect(2, 1, 2), "CREATE TABLE t AS SELECT 1 AS id")
			c.untilRows(2, "1")
			c.configure(2, decide.WaySetting+" = relay") // a move would replace the receiver
			c.untilWay(2, decide.RelayWay, decide.WaySetting)
			server, receiver := c.nodes[1].server.Current(), process.Number(c.must(2, receiverPID)[0][0])

			replaceFile(t, library, "not for the old postmaster")
			replaceFile(t, bin+"/postgres", program)
			check(t, syscall.Kill(receiver, syscall.SIGTERM))
			c.until("the end of the receiver", func() error {
				if process.State(receiver) != "" {
					return errors.New("it still runs")
				}
				return nil
			})
			c.must(1, "INSERT INTO t VALUES (2)")
			if kept := c.nodes[1].server.Current() == server; kept != guarded {
				t.Errorf("the old postmaster still runs: %v", kept)
			}
			if guarded {
				c.untilWarning(2, "only one of this server and the primary has aiondb_guard")
			}
		})
	}
}

// An upgrade of the operating system installs a later major version beside that of the data.
func TestFindBinPrefersTheVersionOfTheData(t *testing.T) {
	packaged, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // the pattern is valid
	if len(packaged) == 0 {
		t.Skip("needs Debian's package of PostgreSQL")
	}
	old, later, dir := filepath.Dir(packaged[0]), t.TempDir(), t.TempDir()
	for _, name := range process.ProgramNames {
		replaceFile(t, filepath.Join(later, name), "#!/bin/sh\necho 'postgres (PostgreSQL) 99.1'\n")
	}
	replaceFile(t, filepath.Join(later, "pg_config"), "#!/bin/sh\necho "+later+"\n")
	t.Setenv("PATH", later)
	check(t, os.Mkdir(filepath.Join(dir, process.DataDir), 0o700))
	for version, want := range map[string]string{"": later, "98": later, filepath.Base(filepath.Dir(old)): old} {
		replaceFile(t, filepath.Join(dir, process.DataDir, "PG_VERSION"), version+"\n")
		if got, err := FindBinFor(dir); got != want || err != nil {
			t.Errorf("for data of version %q: got %s, want %s: %v", version, got, want, err)
		}
	}
}
