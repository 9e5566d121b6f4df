package aiontest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// event is what happens between two sets of answers.
type event string

const (
	kill       event = "kill -9"
	checkpoint event = "CHECKPOINT and kill -9"
	killServer event = "kill -9 of the server alone"
	switchover event = "switchover"
)

// shortLockWaits keeps a program from waiting long for its own other session.
const shortLockWaits = "AIONDB_LIMITS_LOCK_TIMEOUT_MS=50"

// subject is a database that should keep its answers.
type subject interface {
	hosts() string
	// suffer returns when the database serves again after an event.
	suffer(event) error
}

// loneServer is a server without a cluster, which starts only from the files that a mirror has.
type loneServer struct {
	t         *testing.T
	dir, addr string
	stop      func()
}

func startLoneServer(t *testing.T) *loneServer {
	l := &loneServer{t: t, dir: t.TempDir(), addr: FreeAddr(t)}
	t.Cleanup(func() { l.stop() })
	if err := l.start(); err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *loneServer) hosts() string { return ConnString(l.addr) + "?sslmode=disable" }

func (l *loneServer) start() error {
	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	var out bytes.Buffer
	cmd := exec.CommandContext(l.t.Context(), Server(l.t), "--no-observability")
	cmd.Env = Environ("AIONDB_STORAGE_DATA_DIR="+l.dir, "AIONDB_PGWIRE_LISTEN_ADDR="+l.addr, "RUST_LOG=error",
		"NO_COLOR=1", "AIONDB_PERSIST_PAGED_STATE_ON_COMMIT=false", shortLockWaits)
	cmd.Stdout, cmd.Stderr = &out, &out
	ended := make(chan struct{})
	l.stop = cancel
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { cmd.Wait(); cancel(); close(ended) }()
	l.stop = func() { cmd.Process.Kill(); <-ended }
	conn, err := Dial(ctx, l.hosts())
	if err != nil {
		l.stop()
		return fmt.Errorf("the server does not start: %s", out.Bytes()[max(0, out.Len()-400):])
	}
	return conn.Close(ctx)
}

func (l *loneServer) suffer(event) error {
	l.stop()
	top, _ := filepath.Glob(filepath.Join(l.dir, "*"))
	inner, _ := filepath.Glob(filepath.Join(l.dir, "wal", "*"))
	for _, path := range append(top, inner...) {
		mirrored := []string{"wal", "catalog_wal", "aiondb.storage", "base.snapshot"}
		if !slices.Contains(mirrored, filepath.Base(path)) && filepath.Ext(path) != ".log" {
			os.RemoveAll(path)
		}
	}
	return l.start()
}

// startedCluster returns three nodes with a primary that accepts sessions.
func startedCluster(t *testing.T, linked bool, environ ...string) *cluster {
	c := newCluster(t, linked)
	c.env = append([]string{shortLockWaits, "RUST_LOG=warn"}, environ...)
	c.must(c.StartAll())
	c.primary()
	c.must(c.awaitSession())
	return c
}

func (c *cluster) awaitSession() error {
	conn, err := Dial(c.ctx(), c.hosts())
	if err == nil {
		return conn.Close(c.ctx())
	}
	var warnings []string
	for _, n := range c.Nodes() {
		status, _ := c.Status(c.t.Context(), n.ID)
		warnings = append(warnings, status.Warnings...)
	}
	return fmt.Errorf("no node serves: %w; warnings: %q", err, slices.Compact(slices.Sorted(slices.Values(warnings))))
}

// awaitWarning waits until the status of a node has a warning with some words.
func (c *cluster) awaitWarning(words string) error {
	return c.Wait(c.ctx(), "the warning that "+words, func(all []localcluster.Status) bool {
		return slices.ContainsFunc(all, func(s localcluster.Status) bool {
			return strings.Contains(fmt.Sprint(s.Warnings), words)
		})
	})
}

func (c *cluster) suffer(e event) error {
	old, err := c.WaitWhole(c.ctx())
	if err != nil {
		return err
	}
	switch e {
	case switchover:
		c.switchOver(old.NodeID%localcluster.DefaultNodes + 1)
	case killServer:
		err = c.SignalServer(old.NodeID, syscall.SIGKILL)
	default:
		err = c.Kill(old.NodeID)
	}
	_, missing := c.WaitPrimary(c.ctx(), old.Epoch)
	if !c.Running(old.NodeID) {
		err = cmp.Or(err, c.Start(old.NodeID))
	}
	return errors.Join(err, missing, c.awaitSession())
}
