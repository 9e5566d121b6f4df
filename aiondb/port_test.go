package aiondb

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

// intrude listens at the private address of a server until a node tries to log in there, and then calls gone.
func (g *group) intrude(addr string, gone func()) {
	l, err := net.Listen("tcp", addr)
	g.Must(err)
	g.T.Cleanup(func() { l.Close() })
	go func() {
		if conn, err := l.Accept(); err == nil {
			l.Close()
			_, _ = conn.Read(make([]byte, 1))
			conn.Close()
			gone()
		}
	}()
}

// pausedServer returns a script that waits in a directory of some name, and then runs a program. intrude lets it go on
// after a node has met another listener at its port.
func (g *group) pausedServer(name, program string) (script string, intrude func()) {
	dir := g.T.TempDir()
	pipe, script := filepath.Join(dir, "pipe"), filepath.Join(dir, "server")
	const text = "#!/bin/sh\ncase $PWD in */%s) echo $AIONDB_PGWIRE_LISTEN_ADDR >%[2]q; cat %[2]q; esac\nexec %q \"$@\"\n"
	g.Must(syscall.Mkfifo(pipe, 0o600))
	g.Must(os.WriteFile(script, fmt.Appendf(nil, text, name, pipe, program), 0o700))
	return script, func() {
		addr, err := os.ReadFile(pipe)
		g.Must(err)
		g.intrude(strings.TrimSpace(string(addr)), func() { _ = os.WriteFile(pipe, nil, 0o600) })
	}
}

func TestListenerAtThePortOfAStandbyServer(t *testing.T) {
	for _, stays := range []bool{false, true} {
		g := newGroup(t, 2)
		g.begin(1, 2).Do(insert(1, 1))
		g.awaitWarm(2)
		s := g.DBs[2].standby
		s.mu.Lock()
		addr := s.current.addr
		s.mu.Unlock()
		if stays {
			l, err := net.Listen("tcp", addr)
			g.Must(err)
			t.Cleanup(func() { l.Close() })
		} else {
			g.intrude(addr, func() {})
		}
		g.promote(2).Want("SELECT n FROM t", "1")
	}
}

func TestListenerAtThePortOfAColdServer(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	script, intrude := g.pausedServer(serverName, aiontest.Server(t))
	g.tune = func(c *Config) { c.Bin, c.ColdStandby = script, true }
	g.Start(1)
	g.Promote(1)
	intrude()
	g.connect().Want("SELECT n FROM t", "1")
}

func TestListenerDoesNotPassATrial(t *testing.T) {
	dir, result := t.TempDir(), make(chan error)
	script, intrude := newGroup(t, 1).pausedServer(filepath.Base(dir), "false")
	db := &DB{cfg: Config{Bin: script}, env: parseEnvironment(os.Environ())}
	go func() { result <- db.runAside(t.Context(), dir, "") }()
	intrude()
	if err := <-result; !strings.Contains(fmt.Sprint(err), "exit status 1") {
		t.Errorf("the trial of a server that has never listened: %v", err)
	}
}

func TestLoginThatTimesOutIsRepeated(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1)
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		busy := pgproto3.NewBackend(far, far)
		_, _ = busy.ReceiveStartupMessage()
		busy.Send(&pgproto3.ErrorResponse{Severity: "ERROR", Code: "XX000",
			Message: "startup timeout exceeded after 5000 ms"})
		_ = busy.Flush()
	}()
	c := &control{addr: g.DBs[1].server.addr, login: g.DBs[1].mirror.Summary().Login, first: near}
	defer c.close()
	g.Must(c.awaitCommits(t.Context()))
}

// Linux chooses among 7,000 ports at random, so some of these would be equal.
func TestPortOfAServerIsReserved(t *testing.T) {
	seen := map[string]bool{}
	for range 450 {
		addr, release, err := reservePort()
		if err != nil {
			t.Fatal(err)
		}
		if t.Cleanup(release); seen[addr] {
			t.Fatalf("two servers get %s", addr)
		}
		seen[addr] = true
	}
}
