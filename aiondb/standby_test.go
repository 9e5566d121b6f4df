package aiondb

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
	"github.com/aiondb/aiondb-ha/protocol"
)

// awaitWarm returns the process ID of a node's standby server, when that is ready.
func (g *group) awaitWarm(id protocol.NodeID) (pid int) {
	g.T.Helper()
	s := g.DBs[id].standby
	g.await("a warm standby", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.current != nil && s.current.feed.Waiting() && s.next == nil {
			pid = s.current.pid
		}
		return pid != 0 && g.DBs[id].Condition().Fault == ""
	})
	return pid
}

// breakable makes servers start through a script that fails while a file exists, and returns the path of that.
func (g *group) breakable(cold bool) (broken string) {
	dir := g.T.TempDir()
	broken, script := filepath.Join(dir, "broken"), filepath.Join(dir, "server")
	const text = "#!/bin/sh\n[ -e %q ] && { echo out of order; exit 1; }\nexec %q \"$@\"\n"
	g.Must(os.WriteFile(script, fmt.Appendf(nil, text, broken, aiontest.Server(g.T)), 0o700))
	g.tune = func(c *Config) { c.Bin, c.ColdStandby = script, cold }
	return broken
}

//test:quick
func TestPromotionNeedsOnlyTheTail(t *testing.T) {
	g := newGroup(t, 3)
	c := g.begin(1, 2)
	pid := g.awaitWarm(2)
	c.Do(insert(1, 100<<10), "CREATE TABLE late (n INT)", "INSERT INTO late (n) VALUES (7)")
	g.Stop(1)
	g.Start(3)
	c = g.promote(2)
	if c.Want("SELECT n FROM late", "7"); g.serverPID(2) != pid {
		t.Error("the promotion has started another server")
	}
	c.Do(insert(2, 1))
	g.Level(2, 3)
	g.Stop(2)
	g.Start(1)
	g.promote(3).Want("SELECT n FROM t", "1", "2")
	if left, _ := filepath.Glob(filepath.Join(g.Dir(2), standbyPrefix+"*")); len(left) > 0 {
		t.Errorf("working files are left: %v", left)
	}
}

func TestWornStandbyServerIsReplaced(t *testing.T) {
	g := newGroup(t, 3)
	c := g.begin(1, 2)
	first := g.awaitWarm(2)
	c.Do(insert(1, 3<<20), insert(2, 3<<20), insert(3, 3<<20))
	g.await("another server", func() bool { return g.awaitWarm(2) != first })
	g.Stop(1)
	g.Start(3)
	g.promote(2).Want("SELECT n FROM t", "1", "2", "3")
}

func TestFailedStandbyServerMeansAColdStart(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		if signal == syscall.SIGSTOP && runtime.GOOS != "linux" {
			continue
		}
		g := newGroup(t, 2)
		g.begin(1, 2).Do(insert(1, 1))
		g.Must(syscall.Kill(g.awaitWarm(2), signal))
		g.awaitCondition(2, "its standby server has failed")
		g.Must(syscall.Kill(g.awaitWarm(2), signal))
		g.promote(2).Want("SELECT n FROM t", "1")
	}
}

func TestStandbyThatCannotStartIsNotReady(t *testing.T) {
	for _, cold := range []bool{false, true} {
		g := newGroup(t, 1)
		broken := g.breakable(cold)
		g.begin(1)
		g.Must(os.WriteFile(broken, nil, 0o600))
		g.Start(2)
		g.Follow()
		g.await("the cause", func() bool { return strings.Contains(g.DBs[2].Condition().Fault, "out of order") })
		g.Must(os.Remove(broken))
		g.await("a ready standby", func() bool { return g.DBs[2].Condition().Fault == "" })
		if started, _ := filepath.Glob(filepath.Join(g.Dir(2), standbyPrefix+"*")); cold && len(started) > 0 {
			t.Error("a cold standby keeps a server")
		}
	}
}

func TestStandbyWhosePortIsTakenIsNotReady(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1, 2)
	other, err := net.Listen("tcp", g.addrs[1])
	g.Must(err)
	g.awaitCondition(2, "another program listens at "+g.addrs[1])
	other.Close()
	g.awaitWarm(2)
}

func TestServerIsKeptUntilItsSuccessorHasStarted(t *testing.T) {
	g := newGroup(t, 2)
	broken := g.breakable(true)
	g.begin(1, 2).Do(insert(1, 1))
	pid := g.serverPID(1)
	g.Must(os.WriteFile(broken, nil, 0o600))
	g.Promote(2)
	g.awaitFailure("out of order")
	g.promote(1).Want("SELECT n FROM t", "1")

	g.Must(os.Remove(broken))
	g.promote(2)
	g.await("the end of the old server", func() bool { return syscall.Kill(pid, 0) != nil })
}

// Only a cold server creates the node's role, and the log lacks a new one until then.
func TestStandbyServerWithoutTheRoleMeansAColdStart(t *testing.T) {
	g := newGroup(t, 2)
	c := g.begin(1, 2)
	former := g.DBs[1].mirror.Summary().Login
	_, err := g.DBs[1].server.control.query(t.Context(), "ALTER ROLE "+former.User+" PASSWORD 'An0ther-password'")
	g.Must(err)
	c.Do(insert(1, 1))
	g.Stop(1)
	g.Start(1)
	g.Promote(1)
	g.awaitFailure("SQLSTATE 28")
	g.await("a warm standby with the new login", func() bool {
		s := g.DBs[2].standby
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.current != nil && s.current.feed.Login() != former && s.current.feed.Waiting()
	})
	warm := g.awaitWarm(2)
	if g.promote(2).Want("SELECT n FROM t", "1"); g.serverPID(2) == warm {
		t.Error("the standby server has created the role")
	}
}
