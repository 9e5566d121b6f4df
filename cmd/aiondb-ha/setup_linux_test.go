package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// site has machines on addresses of Linux's loopback that no other test uses. Each is a directory.
type site struct {
	t    *testing.T
	dir  string
	port string
	said lockedBuffer // all output
}

func newSite(t *testing.T) *site {
	_, port, _ := net.SplitHostPort(freeAddr(t))
	s := &site{t: t, dir: t.TempDir(), port: port}
	t.Chdir(s.dir)
	return s
}

func (s *site) address(n int) string {
	return fmt.Sprintf("127.55.%d.%d:%s", os.Getpid()%250, n, s.port)
}

func (s *site) machine(n int) string { return filepath.Join(s.dir, fmt.Sprint("m", n)) }

// run runs a command on a machine, without variables.
func (s *site) run(n int, line string) (code int, output string) {
	args := strings.Fields(line)
	if args[0] == "setup" {
		args = append(args, "--dir", s.machine(n))
		if args[1] == "init" || args[1] == "join" {
			args = append(args, "--address", s.address(n))
		}
	}
	var out lockedBuffer
	both := io.MultiWriter(&out, &s.said)
	return (&app{ctx: s.t.Context(), stdout: both, stderr: both, configDir: s.machine(n)}).run(args), out.String()
}

func (s *site) want(n int, line string, code int, text string) {
	s.t.Helper()
	if got, out := s.run(n, line); got != code || !strings.Contains(out, text) {
		s.t.Fatalf("machine %d: %s: exit %d, want %d and %q:\n%s", n, line, got, code, text, out)
	}
}

// until repeats a command until it succeeds and prints text.
func (s *site) until(n int, line, text string) {
	s.t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if code, out := s.run(n, line); code == 0 && strings.Contains(out, text) {
			return
		} else if time.Since(began) > time.Minute {
			s.t.Fatalf("machine %d: %s: exit %d, want %q:\n%s", n, line, code, text, out)
		}
	}
}

// serve does what the service would.
func (s *site) serve(n int) (stop func()) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		(&app{ctx: ctx, stdout: &s.said, stderr: &s.said}).run([]string{"serve", "--config", s.machine(n) + "/config.json"})
	})
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	s.until(n, "status", "node")
	return stop
}

func (s *site) read(name string) []byte {
	s.t.Helper()
	raw, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		s.t.Fatal(err)
	}
	return raw
}

func (s *site) write(name string, content []byte) {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		s.t.Fatal(err)
	}
}

//test:long
func TestSetupMakesACluster(t *testing.T) {
	s := newSite(t)
	const join = "setup join node.invitation"
	found := fmt.Sprintf("setup init %s,%s,%s --engine demo", s.address(1), s.address(2), s.address(3))
	s.want(1, found, 0, "aiondb-ha serve --config")
	s.want(2, join, 1, "no node of the invitation answers")
	s.serve(1)
	secret, invitation := s.read("m1/secret"), s.read("node.invitation")
	s.want(1, found, 0, "setup join node.invitation")
	s.want(2, found, 1, "only one machine founds a cluster")
	s.want(4, join, 1, "Others can join when all of them run")
	s.want(2, join, 0, "node 2")
	s.want(2, join, 0, "dashboard is at https://"+strings.Replace(s.address(2), s.port, s.apiPort(), 1))
	s.serve(2)
	s.want(3, join, 0, "node 3")
	stop3 := s.serve(3)
	s.want(3, join, 0, "The cluster runs")
	s.until(2, "kv put greeting hello", "")
	s.until(2, "kv get greeting --api https://"+strings.Replace(s.address(1), s.port, s.apiPort(), 1), "hello")
	s.want(1, found, 0, "The cluster runs")
	if !bytes.Equal(secret, s.read("m1/secret")) || !bytes.Equal(invitation, s.read("node.invitation")) {
		t.Error("a repeated command has changed the secret or the invitation")
	}

	// A machine that has lost its disk gets its ID again, and no vote without an operator.
	stop3()
	if err := os.RemoveAll(s.machine(3)); err != nil {
		t.Fatal(err)
	}
	s.until(3, join, "node 3")
	stop3 = s.serve(3)
	s.until(3, join, "node replace 3")
	stop3()

	// Machines that join at the same time get different IDs, and none of a node that was removed.
	s.until(1, "node remove 3 --yes", "removed")
	var joining sync.WaitGroup
	for _, n := range []int{4, 5} {
		joining.Go(func() { s.run(n, join+" --no-start") })
	}
	joining.Wait()
	var ids []string
	for _, n := range []int{4, 5} {
		s.until(n, join, "Next, start the node")
		_, out := s.run(n, join)
		ids = append(ids, strings.Fields(out)[4])
	}
	if slices.Sort(ids); !slices.Equal(ids, []string{"4", "5"}) {
		t.Fatalf("the new nodes are %v", ids)
	}
	s.serve(4)
	s.until(4, join, "has added it")
	s.until(4, "status", "3 of 3 voters")
	s.until(4, "kv get greeting", "hello")
	s.want(4, "setup invite node", 0, "Wrote node.invitation")
	if _, keys := s.run(1, "kv list aiondb-ha-setup/"); strings.Count(keys, "aiondb-ha-setup/") != 1 {
		t.Errorf("want only the claim of the node that has not started:\n%s", keys)
	}

	for _, name := range []string{"node.invitation", "m1/secret", "m4/secret"} {
		if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	admin, _ := credentials.DeriveTokens(bytes.TrimSpace(secret))
	for _, private := range [][]byte{bytes.TrimSpace(secret), admin.Bytes(), bytes.Split(invitation, []byte("\n"))[4]} {
		if strings.Contains(s.said.String(), string(private)) {
			t.Errorf("an output or a log has %s", private)
		}
	}
}

func (s *site) apiPort() string {
	var port int
	_, _ = fmt.Sscan(s.port, &port)
	return fmt.Sprint(port + 100)
}

//test:long
func TestSetupChecksFirst(t *testing.T) {
	s := newSite(t)
	found := func(n int) string { return "setup init " + s.address(n) + " --engine demo" }
	s.want(1, "setup init "+s.address(1), 2, "want --engine")
	s.want(1, found(2), 1, "this machine has none of the addresses")
	s.want(1, fmt.Sprintf("setup init %[1]s,%[1]s --engine demo", s.address(1)), 1, "the same node")
	s.want(1, found(1)+" --pg-bin /nowhere", 1, "--pg-bin")
	s.want(1, "setup init "+s.address(1)+" --engine postgres --pg-bin /nowhere", 1, "--pg-bin")
	s.want(1, "setup init "+s.address(1)+" --engine aiondb --aiondb-bin /nowhere", 1, "--aiondb-bin")
	taken, err := net.ListenPacket("udp", s.address(1))
	if err != nil {
		t.Fatal(err)
	}
	s.want(1, found(1), 1, "is in use")
	taken.Close()
	s.write("node.invitation", []byte("a note"))
	s.want(1, found(1), 1, "node.invitation exists")
	if entries, _ := os.ReadDir(s.dir); len(entries) != 1 || os.Remove("node.invitation") != nil {
		t.Fatalf("commands that failed have left %v", entries)
	}
	s.write("m3/data/rows", nil)
	s.want(3, found(3), 1, "has data")

	s.want(1, found(1), 0, "Wrote node.invitation")
	s.want(1, found(1)+" --priority 7", 1, "its priority differs")
	s.want(1, found(1)+" --data-port 7", 1, "its data_addr differs")
	s.want(1, "setup init "+s.address(1)+" --engine postgres", 1, "its engine differs")
	s.want(1, "setup invite proxy", 1, "the proxy is for SQL")
	first := s.read("node.invitation")
	s.write("cut.invitation", first[:len(first)/2+100])
	s.want(2, "setup join cut.invitation", 1, "cut.invitation: the invitation is cut off")
	s.want(2, "setup join missing.invitation", 1, "copy the file")
	s.want(2, "setup proxy node.invitation", 1, "does not belong on an application's machine")
	if err := os.Chmod("node.invitation", 0o644); err != nil {
		t.Fatal(err)
	}
	s.want(2, "setup join node.invitation", 1, "chmod 600")

	// Another cluster takes the address of the first one.
	s.write("first.invitation", first)
	for _, name := range []string{"node.invitation", "m1"} {
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
	s.want(1, found(1), 0, "Wrote node.invitation")
	s.serve(1)
	s.want(1, "setup join first.invitation", 1, "for another cluster than node 1 on this machine")
	s.want(2, "setup join first.invitation --no-start", 1, "for another cluster than the node at")
	s.write("m2/secret", []byte(testSecret))
	s.want(2, "setup join node.invitation", 1, "the secret of another cluster")
	s.want(1, "token --api-ca", 0, "BEGIN CERTIFICATE")
}

// A command takes the token of this machine's node only where TLS shows that the node gets it.
func TestMachineTokenNeedsTLS(t *testing.T) {
	s := newSite(t)
	c := newCLIWithTokens(t, fakenode.New(), credentials.Tokens{Required: true})
	s.write("m1/secret", []byte(testSecret))
	s.write("m1/config.json", fmt.Appendf(nil, `{"node_id": 1, "cluster_nodes": "127.0.0.1:1", "api_addr": %q,
		"api_require_token": true, "auth_token_file": %q}`, strings.TrimPrefix(c.url, "http://"), s.machine(1)+"/secret"))
	s.want(1, "status", 1, "give --config "+s.machine(1))
	s.want(1, "status --api "+c.url, 1, "a token is required")
	s.want(1, "status --config "+s.machine(1)+"/config.json", 0, "primary")
}
