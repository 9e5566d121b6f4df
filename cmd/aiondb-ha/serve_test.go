package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
)

// served is the only node of a cluster, in this process.
type served struct {
	t      *testing.T
	cancel context.CancelFunc
	stdin  *io.PipeWriter
	stdout *lineWriter
	stderr *lockedBuffer
	code   chan int
}

// lockedBuffer is a buffer for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// startNode serves a node with its data in dir and additional environment variables.
func startNode(t *testing.T, dir string, variables ...string) *served {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	stdin, in := io.Pipe()
	s := &served{
		t: t, cancel: cancel, stdin: in, stdout: &lineWriter{lines: make(chan string, 16)}, stderr: &lockedBuffer{},
		code: make(chan int, 1),
	}
	addr := freeAddr(t)
	a := &app{ctx: ctx, stdin: stdin, stdout: s.stdout, stderr: s.stderr, environ: append([]string{
		"AIONDB_HA_NODE_ID=1", "AIONDB_HA_CLUSTER_NODES=" + addr, "AIONDB_HA_DATA_DIR=" + dir,
		"AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef", "AIONDB_HA_API_ADDR=127.0.0.1:0",
		"AIONDB_HA_DATA_ADDR=127.0.0.1:0",
	}, variables...)}
	var running sync.WaitGroup
	running.Go(func() { s.code <- a.run([]string{"serve"}) })
	t.Cleanup(func() { cancel(); in.Close(); running.Wait() })
	return s
}

// freeAddr returns an address that was free a moment ago, for TCP and UDP.
func freeAddr(t *testing.T) string { return freeport.Addr(t) }

// ready waits until the node is ready, and returns the URL of its API.
func (s *served) ready() string {
	s.t.Helper()
	select {
	case line := <-s.stdout.lines:
		m := regexp.MustCompile(`^node 1 ready: ha 127\.0\.0\.1:\d+, api (http://127\.0\.0\.1:\d+), ` +
			`data 127\.0\.0\.1:\d+, state .*ha/node-1\n$`).
			FindStringSubmatch(filepath.ToSlash(line))
		if m == nil {
			s.t.Fatalf("ready line %q", line)
		}
		return m[1]
	case code := <-s.code:
		s.t.Fatalf("exit %d: %s", code, s.stderr)
	case <-time.After(30 * time.Second):
		s.t.Fatalf("not ready: %s", s.stderr)
	}
	return ""
}

// ended waits for the exit code.
func (s *served) ended() int {
	s.t.Helper()
	select {
	case code := <-s.code:
		return code
	case <-time.After(30 * time.Second):
		s.t.Fatalf("still running: %s", s.stderr)
	}
	return -1
}

// The role command hears of each role, and of the end of the node.
//
//test:long
func TestRoleCommand(t *testing.T) {
	dir := t.TempDir()
	command, heard := filepath.Join(dir, "command"), filepath.Join(dir, "heard")
	script := fmt.Sprintf("#!/bin/sh\necho $1 $2 >> '%s'\necho moved; echo to $1; test $1 = replica\n", heard)
	if err := os.WriteFile(command, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	s := startNode(t, filepath.Join(dir, "data"), "AIONDB_HA_ROLE_COMMAND="+command)
	c := &cli{t, s.ready()}
	if code, _, stderr := c.run("", "kv", "put", "k", "v", "--timeout", "20s"); code != 0 {
		t.Fatal(stderr)
	}
	const warning = "the role command failed for the role primary: exit status 1: to primary"
	for began, status := time.Now(), ""; !strings.Contains(status, warning); time.Sleep(time.Millisecond) {
		if _, status, _ = c.run("", "status"); time.Since(began) > 20*time.Second {
			t.Fatalf("want the warning %q: %s%s", warning, status, s.stderr)
		}
	}
	s.cancel()
	s.ended()
	raw, _ := os.ReadFile(heard)
	if !regexp.MustCompile(`^(replica \d+\n)?primary [1-9]\d*\n(replica \d+\n)?stopped \d+\n$`).Match(raw) ||
		!strings.Contains(s.stderr.String(), "the role command failed") {
		t.Errorf("heard %q; the log: %s", raw, s.stderr)
	}

	s = startNode(t, filepath.Join(dir, "data"), "AIONDB_HA_ROLE_COMMAND="+command+" with arguments")
	if code := s.ended(); code != 1 || !strings.Contains(s.stderr.String(), "AIONDB_HA_ROLE_COMMAND") {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
}

func TestServe(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := startNode(t, dir, "AIONDB_HA_NODEID=1")
	c := &cli{t, s.ready()}
	if code, stdout, stderr := c.run("", "kv", "put", "greeting", "hello", "--timeout", "20s"); code != 0 {
		t.Fatalf("exit %d: %s%s", code, stdout, stderr)
	}
	if code, stdout, stderr := c.run("", "kv", "get", "greeting"); code != 0 || stdout != "hello" {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	if code, stdout, _ := c.run("", "status"); code != 0 || !strings.Contains(stdout, "1 of 1 voters reachable") {
		t.Errorf("exit %d: %s", code, stdout)
	}
	if !strings.Contains(s.stderr.String(), "did you mean AIONDB_HA_NODE_ID?") {
		t.Errorf("no warning in the log: %s", s.stderr)
	}

	// A second node cannot use the directory, and does not disturb the first.
	second := startNode(t, dir)
	if code := second.ended(); code != 1 || strings.Count(second.stderr.String(), "\n") != 1 ||
		!strings.Contains(second.stderr.String(), "in use") {
		t.Errorf("exit %d: %s", code, second.stderr)
	}
	if code, stdout, _ := c.run("", "kv", "get", "greeting"); code != 0 || stdout != "hello" {
		t.Errorf("exit %d: %s", code, stdout)
	}

	s.cancel() // as a signal does
	if code := s.ended(); code != 0 {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
	if code, _, _ := c.run("", "status"); code != 1 {
		t.Error("the API still answers")
	}

	// The data survives a restart. The end of standard input ends the node.
	s = startNode(t, dir, "AIONDB_HA_EXIT_WITH_STDIN=1")
	c.url = s.ready()
	if code, stdout, stderr := c.run("", "kv", "get", "greeting", "--timeout", "20s"); code != 0 || stdout != "hello" {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	s.stdin.Close()
	if code := s.ended(); code != 0 {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
}

func TestServeTakesItsPortsFirst(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	taken := l.Addr().String()
	for variable, want := range map[string]string{
		"AIONDB_HA_API_ADDR=" + taken: "aiondb-ha: the API address " + taken +
			" is in use: stop the program that uses it, or change AIONDB_HA_API_ADDR (--api-addr)\n",
		"AIONDB_HA_DATA_ADDR=" + taken: "aiondb-ha: the data address " + taken +
			" is in use: stop the program that uses it, or change AIONDB_HA_DATA_ADDR (--data-addr)\n",
		fmt.Sprintf("AIONDB_HA_BIND_ADDR=%s", taken): "AIONDB_HA_PORT",
		"AIONDB_HA_API_ADDR=192.0.2.1:7700":          "and need no token",
		"AIONDB_HA_API_TLS_CERT=/nowhere":            "AIONDB_HA_API_TLS_KEY: missing",
		"AIONDB_HA_BIND_ADDR=192.0.2.1":              "192.0.2.1:",
		"AIONDB_HA_DATA_ADDR=nowhere.invalid:7700":   "listen on the data address",
	} {
		dir := t.TempDir()
		s := startNode(t, dir, variable)
		if code := s.ended(); code != 1 || !strings.Contains(s.stderr.String(), want) ||
			strings.Count(s.stderr.String(), "\n") != 1 {
			t.Errorf("%s: exit %d: %s", variable, code, s.stderr)
		}
		if entries, _ := os.ReadDir(dir); len(entries) > 0 {
			t.Errorf("%s: left behind: %v", variable, entries)
		}
	}
}

// The list of nodes was copied from another machine, together with its node ID.
func TestServeWithTheIDOfAnotherMachine(t *testing.T) {
	const other = "192.0.2.1:7600" // reserved for documentation
	s := startNode(t, t.TempDir(), "AIONDB_HA_CLUSTER_NODES="+other, "AIONDB_HA_DATA_ADDR=")
	want := "node_id is 1, so this node is " + other + ", which is not an address of this machine: correct node_id"
	if code := s.ended(); code != 1 || !strings.Contains(s.stderr.String(), want) {
		t.Errorf("exit %d, want %q: %s", code, want, s.stderr)
	}
}

// Root must not leave files that the user of the node cannot read.
func TestServeNeedsTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := os.Chown(dir, 1, 1); err != nil {
		t.Fatal(err)
	}
	s := startNode(t, dir)
	if code := s.ended(); code != 1 || !strings.Contains(s.stderr.String(), "sudo -u '#1'") {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		t.Errorf("left behind: %v", entries)
	}
}

// An operator changes members on the very node that is to be added or replaced.
//
//test:long
func TestMembersNeedAnotherNode(t *testing.T) {
	s := startNode(t, t.TempDir())
	c := &cli{t, s.ready()}
	for _, args := range [][]string{asOwner(t, "node", "add", s.address()), asOwner(t, "node", "replace", "1")} {
		if code, _, stderr := c.run("", args...); code != 1 || !strings.Contains(stderr, "run the command on another node") {
			t.Errorf("%s: exit %d: %s", args, code, stderr)
		}
	}
}

// address returns the HA address of a node that is ready.
func (s *served) address() string {
	s.t.Helper()
	found := regexp.MustCompile(`Address:([0-9.:]+)`).FindStringSubmatch(s.stderr.String())
	if found == nil {
		s.t.Fatal(s.stderr)
	}
	return found[1]
}

// A new machine got the node ID of a node that runs.
//
//test:long
func TestServeWithTheIDOfARunningNode(t *testing.T) {
	first := startNode(t, t.TempDir())
	first.ready()
	taken := first.address()
	second := startNode(t, t.TempDir(), "AIONDB_HA_CLUSTER_NODES="+taken, "AIONDB_HA_ADVERTISE_ADDR="+freeAddr(t))
	want := "node 1 already runs at " + taken
	if code := second.ended(); code != 1 || !strings.Contains(second.stderr.String(), want) {
		t.Errorf("exit %d, want %q: %s", code, want, second.stderr)
	}
}

//test:long
func TestStopDuringTheStartIsClean(t *testing.T) {
	dir := t.TempDir()
	s := startNode(t, dir)
	s.cancel()
	if code := s.ended(); code != 0 {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
	startNode(t, dir).ready()
}
