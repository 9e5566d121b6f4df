package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// onCallPace is the time between two looks at the status.
	onCallPace = 500 * time.Millisecond
	// onCallPatience is longer than the 70 s after which an archive counts as stuck.
	onCallPatience = 100 * time.Second
)

// onCall is a cluster in TestIncidents, as the person on call uses it.
type onCall struct {
	*twoSites
	home     string
	settings map[protocol.NodeID][]string
}

// startOnCall returns a green cluster with a client that writes.
func startOnCall(t *testing.T, net *network.Network, in incident) *onCall {
	installed, err := postgres.FindBin()
	if installed = cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), installed); installed == "" {
		t.Skip(err)
	}
	o := &onCall{twoSites: &twoSites{proxied: &proxied{postgresNodes: &postgresNodes{t: t}}, net: net},
		home: postgresHome(t), settings: map[protocol.NodeID][]string{}}
	for _, name := range []string{"/archive", "/gate", "/spare"} {
		o.must(errors.Join(os.Mkdir(o.home+name, 0), os.Chmod(o.home+name, 0o777)))
	}
	o.must(os.Mkdir(o.home+"/etc", 0o700))
	o.bin = guardedLinks(t, fmt.Sprint(o.home, "/", majorOf(t, installed)), installed)
	o.Cluster = newClusterWith(t, localcluster.Config{Engine: engines.Postgres, Dir: o.home + "/c", Spares: in.nonVoters,
		Host: net.Host, Around: net.Around, OwnSessions: true,
		NodeEnv: func(n localcluster.Node) []string { return o.settings[n.ID] },
		Env: append(slices.Concat(patient, frugal), "AIONDB_HA_PG_BIN="+o.bin,
			"AIONDB_HA_PG_INITDB_OPTIONS=--wal-segsize=1")})
	o.token = strings.TrimSpace(run(t, []string{"AIONDB_HA_AUTH_TOKEN_FILE=" + o.SecretPath()}, "token", "--api").stdout)
	if in.prepare != nil {
		in.prepare(o)
	}
	o.must(o.StartAll())
	o.lead(map[bool]protocol.NodeID{false: 1, true: stricken}[in.atPrimary])
	for range in.nonVoters {
		n, err := o.Join()
		o.must(err)
		o.keepTrying("node", "add", "--replica", n.Addr)
	}
	o.awaitGreen()
	o.startWriting()
	return o
}

// keepTrying repeats a command that sets an incident up. Those of the runbook get one attempt.
func (o *onCall) keepTrying(args ...string) {
	var r result
	if !holdsAtPace(o.t, onCallPatience, onCallPace, func() bool { r = o.command(1, args...); return r.code == 0 }) {
		o.t.Fatalf("%v: %s", args, r.stderr)
	}
}

func (o *onCall) lead(id protocol.NodeID) {
	if o.whole() != id {
		o.keepTrying("switchover", "--to", id.String())
	}
}

func (o *onCall) startWriting() {
	load, err := o.NewLoad(localcluster.LoadConfig{Writers: 1, Pace: 50 * time.Millisecond, Timeout: commitPatience})
	o.must(err)
	o.t.Cleanup(func() { _ = load.Close() })
	o.load = load
	o.must(load.WaitAcks(within(o.t, onCallPatience), 10))
}

// expectAllRows checks that the client can write, stops it, and looks for its acknowledged rows.
func (o *onCall) expectAllRows() {
	o.must(o.load.WaitAcks(within(o.t, onCallPatience), 10))
	o.must(o.load.Close())
	o.expectStoredRows()
}

func (o *onCall) expectStoredRows() {
	data, _, err := o.DumpPrimary(within(o.t, onCallPatience), 0)
	o.must(err)
	if lost := localcluster.LostWrites(o.load.Acks(), data, nil); len(lost) > 0 {
		o.t.Errorf("%d of %d acknowledged rows are lost, the first: %+v", len(lost), o.load.Acked(), lost[0])
	}
}

// running returns the nodes that run, except one.
func (o *onCall) running(except protocol.NodeID) (ids []protocol.NodeID) {
	for _, n := range o.Nodes() {
		if n.ID != except && o.Running(n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// awaitStatus waits until the status of a node that is not stricken matches all patterns.
func (o *onCall) awaitStatus(patterns ...string) string {
	o.t.Helper()
	var r result
	if !holdsAtPace(o.t, onCallPatience, onCallPace, func() bool {
		r = o.command(o.running(stricken)[0], "status")
		return r.code == 0 &&
			!slices.ContainsFunc(patterns, func(p string) bool { return !regexp.MustCompile(p).MatchString(r.stdout) })
	}) {
		o.t.Fatalf("the status does not match %q:\n%s%s", patterns, r.stdout, r.stderr)
	}
	return r.stdout
}

// awaitDiagnosis waits until the first three lines name the cause, and checks that the plugin agrees with the pager.
func (o *onCall) awaitDiagnosis(in incident) {
	o.t.Helper()
	severity, code := "warning", 1
	if len(in.pages) > 0 {
		severity, code = "critical", 2
	}
	status := o.awaitStatus(`^verdict .*\nnext .*\nfinding +`+severity+` \[`+in.code+`\]`, `^(.*\n){0,2}.*`+in.says)
	head, _, _ := strings.Cut(status, "\nnode ")
	o.t.Log("\n" + head)
	var r result
	if !holdsAtPace(o.t, patience, onCallPace, func() bool {
		r = o.command(o.running(stricken)[0], "status", "--check")
		return r.code == code
	}) {
		o.t.Errorf("status --check exits with %d, want %d:\n%s", r.code, code, r.stdout)
	}
}

// awaitGreen waits until all nodes run, and none has a finding.
func (o *onCall) awaitGreen() {
	o.t.Helper()
	var r result
	if !holdsAtPace(o.t, onCallPatience, onCallPace, func() bool {
		return !slices.ContainsFunc(o.Nodes(), func(n localcluster.Node) bool {
			r = o.command(n.ID, "status", "--check")
			return r.code != 0 || !strings.Contains(r.stdout, "info=0")
		})
	}) {
		o.t.Fatalf("the cluster is not green:\n%s", r.stdout)
	}
}

// runbookCommands returns the commands under a heading, such as findings.md#node_down. If there are none, it follows
// the first link.
func runbookCommands(t *testing.T, link string) (commands []string) {
	file, anchor, _ := strings.Cut(link, "#")
	page, err := os.ReadFile("../../../docs/runbooks/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range regexp.MustCompile(`(?m)^#+ `).Split(string(page), -1) {
		title, text, _ := strings.Cut(part, "\n")
		if regexp.MustCompile(`[^\w-]`).ReplaceAllString(strings.ReplaceAll(strings.ToLower(title), " ", "-"), "") != anchor {
			continue
		}
		for _, found := range regexp.MustCompile(`(?m)^    (?:\$ )?sudo (.*)`).FindAllStringSubmatch(text, -1) {
			commands = append(commands, found[1])
		}
		if next := regexp.MustCompile(`\]\((.*?)\)`).FindStringSubmatch(text); commands == nil && next != nil {
			return runbookCommands(t, next[1])
		}
	}
	if commands == nil {
		t.Fatalf("docs/runbooks/%s has no commands", link)
	}
	return commands
}

// follow runs the commands of the runbook about a node, each once, on the machines that their comments name.
func (o *onCall) follow(link string, about protocol.NodeID) {
	for _, line := range runbookCommands(o.t, link) {
		command, where, _ := strings.Cut(strings.ReplaceAll(line, " 2 ", " "+about.String()+" "), " # ")
		var machines []protocol.NodeID
		switch where {
		case "":
			machines = append(machines, about)
		case "on another node":
			machines = o.running(about)[:1]
		case "on each stopped node":
			for _, n := range o.Nodes() {
				if !o.Running(n.ID) {
					machines = append(machines, n.ID)
				}
			}
		default:
			o.t.Fatalf("%s: the test does not know where to run %q", link, line)
		}
		for _, id := range machines {
			o.t.Logf("node %d$ sudo %s", id, command)
			if words := strings.Fields(command); words[0] == "systemctl" && words[2] == "aiondb-ha" {
				o.systemctl(words[1], id)
			} else {
				o.enter(id, o.localize(id, command))
			}
		}
	}
}

// localize replaces the paths and ports of an installation by those of a node.
func (o *onCall) localize(id protocol.NodeID, command string) string {
	n := o.Node(id)
	_, port, _ := net.SplitHostPort(n.Addr)
	return strings.NewReplacer("/var/lib/aiondb-ha", n.DataDir, "/etc/aiondb-ha", o.home+"/etc",
		"/mnt/spare", o.home+"/spare", "7600", port, "7800", strconv.Itoa(n.PostgresPort())).Replace(command)
}

// systemctl stops or starts a node. Like the service, a start ends when the API answers.
func (o *onCall) systemctl(verb string, id protocol.NodeID) {
	switch {
	case verb == "start":
		o.must(o.Start(id))
		await(o.t, "the node starts", func() bool { _, err := o.API(id).Status(o.t.Context()); return err == nil })
	case verb != "stop":
		o.t.Fatalf("the test does not know systemctl %s", verb)
	case o.Running(id):
		_, err := o.Terminate(id, patience)
		o.must(err)
	}
}

// enter runs a script in the network of a node's machine, and fails the test if it fails.
func (o *onCall) enter(id protocol.NodeID, script string) {
	o.t.Helper()
	cmd := exec.CommandContext(within(o.t, onCallPatience), "sh", "-ec", script)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+o.bin+":"+os.Getenv("PATH")+":/usr/sbin",
		"AIONDB_HA_API_TOKEN="+o.token, "AIONDB_HA_API_ADDR="+o.Node(id).APIAddr)
	var out strings.Builder
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = o.home, &out, &out, time.Second
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := o.net.Around(o.Node(id).Machine, cmd.Run); err != nil {
		o.t.Fatalf("on node %d: %s: %v\n%s", id, script, err, out.String())
	}
}
