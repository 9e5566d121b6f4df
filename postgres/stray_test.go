package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// leadAstray gives node 2 a receiver that the primary counts and the relay has never seen, and returns its ID.
func (c *cluster) leadAstray() (pid int) {
	c.t.Helper()
	s := c.nodes[1].server
	host, port, _ := net.SplitHostPort(c.addrs[0])
	file := "[" + stream.ServiceName + "]\n"
	for pair := range slices.Chunk(replica.DirectRoute(s.Home, host, port, c.nodes[0].server.Names().Direct(2)), 2) {
		file += pair[0] + "=" + pair[1] + "\n"
	}
	c.until("a stray receiver", func() error {
		rows := c.must(2, "SELECT pid, sender_port = "+port+" FROM pg_stat_wal_receiver WHERE status = 'streaming'")
		if len(rows) == 1 && rows[0][1] == "t" {
			pid = process.Number(rows[0][0])
			return nil
		}
		if len(rows) == 1 {
			check(c.t, s.Account().WriteUnsynced(c.nodes[1].follower.Starter.Service.Path, []byte(file)))
			_ = syscall.Kill(process.Number(rows[0][0]), syscall.SIGTERM)
		}
		return fmt.Errorf("the receivers are %q", rows)
	})
	return pid
}

func TestFenceOfAStrayReceiver(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	db := c.nodes[1]
	runs := func(pid int) bool { return process.Serves(pid, db.server.Data()) }
	c.leadAstray()
	c.untilWay(2, decide.RelayWay, decide.WaySetting) // without a fence

	check(t, c.nodes[2].Fence(c.within(), 3))
	pid := c.leadAstray()
	if check(t, db.Fence(c.within(), 3)); runs(pid) {
		t.Fatal("the fence has returned, although a receiver still has the old primary's stream")
	}
	promised := c.position(2)
	patient, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if _, err := c.hold(1, "SELECT").Query(patient, "INSERT INTO t VALUES (2)"); err == nil || c.position(2) != promised {
		t.Errorf("a commit after the fences: %v; the position was %v, and is %v", err, promised, c.position(2))
	}

	t.Log("a replica that somebody has started by hand")
	check(t, db.role.Lock(c.within()))
	defer db.role.Unlock()
	db.server.Stop(process.FastShutdown, process.ShutdownLimit)
	_, err := db.server.Programs().Run(c.within(), "pg_ctl", "start", "-D", db.server.Data(), "-l",
		db.server.Path("by-hand.log"), "-o", "-h '' -k "+db.server.Dir)
	check(t, err)
	if err := db.Fence(c.within(), 4); err == nil || !strings.Contains(err.Error(), "has not started") {
		t.Errorf("the fence: %v", err)
	}
	check(t, errors.Join(db.server.StopLeftover(), db.Fence(c.within(), 4)))
}

// Streams and orders go on whatever happens to the relay's directory.
func TestRelayDirectoryIsRepaired(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	dir := c.nodes[1].server.Path(process.RelayDir)
	for name, damage := range map[string]func() error{
		"no socket":    func() error { return os.Remove(pgwire.SocketPath(dir, process.RelayPort)) },
		"no directory": func() error { return os.Rename(dir, dir+".gone") },
		"a file":       func() error { return errors.Join(os.Rename(dir, dir+".old"), os.WriteFile(dir, nil, 0o600)) },
		"no access": func() error {
			return errors.Join(os.Chmod(filepath.Join(dir, process.ServiceFile), 0), os.Chmod(dir, 0))
		},
	} {
		t.Log(name)
		last := c.must(2, receiverPID)[0][0]
		check(t, errors.Join(damage(), syscall.Kill(process.Number(last), syscall.SIGTERM)))
		c.untilAnswer(2, "SELECT status FROM pg_stat_wal_receiver WHERE pid <> "+last, "streaming")
		c.until("an order", func() error { return Reload(c.within(), c.nodes[1].SocketDir(), 2) })
	}
}
