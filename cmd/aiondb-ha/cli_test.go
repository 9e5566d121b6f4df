package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	raftcommand "github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

var update = flag.Bool("update", false, "update the transcripts in testdata")

// session has commands for one node, run one after the other. A line that begins
// with < is the standard input of the next command.
const session = `
status
status --json
nodes
nodes -o json
node add 127.0.0.1:7800
node add 127.0.0.1:7801 --replica --json
shard assign 7 0 2
--json shards
shards --json
shard transfer 7 0 1 2
shard transfer 7 0 2 1
shards
shard assign 7 x 2
node remove 1
node remove 1 --yes
node remove two
node replace 2
timing
timing set 500ms --reason busy
timing --json
timing reset
timing reset 2s --json
timing reset soon
events --failover
events --failover --json
pause --reason maintenance_of_the_switch
pause --node 2 --json
resume
resume --node 2
failover
failover --to 2 --reason burnt
kv put greeting hello
< from standard input
kv put --json piped -
kv put -- -5 --dashed--
kv get greeting
kv --json get greeting
kv get --json greeting
-o=json kv --timeout 2s get greeting
kv get greeting --json --stale
kv get greeting --stale
kv get missing
kv get missing --json
kv list
kv list pi --limit 5 --json
kv
kv put ha/timeline/1 x
kv put greeting hi --if-revision 0
kv put greeting hi --if-revision 7
kv put greeting hi --if-revision 12 --json
kv put greeting hi --if-revision 12 --json
kv put lock me --if-revision 0
kv del lock --if-revision 14
kv del none --if-revision 14
kv del lock --if-revision 16
kv del greeting
kv del greeting
config set mode fast
config set mode fast
config get mode
config get other
config list
config --json
events
events --after 2 --json
switchover --to 2
switchover --json
status
node drain 2
snapshot save DIR/backup
snapshot inspect DIR/backup --json
kv put later x
snapshot restore DIR/backup
snapshot restore DIR/backup --json
snapshot inspect testdata/session.txt
timing auto
timing
`

// mistakes has invalid command lines. None of them sends a request.
const mistakes = `

--json
--frob status
statsu
shrad assign 1 2 3
frobnicate
kv
kv gte a
node
node frob 1
log
status extra
proxy --listen 127.0.0.1:0 --read-your-writes
proxy --listen 127.0.0.1:0 --read-listen 127.0.0.1:0 --read-max-lag 100ms
proxy --listen 127.0.0.1:0 --read-listen 127.0.0.1:0 --read-wait 1s
kv get
kv get a b
kv put a
kv get a --stal
kv get a --if-revision 1
kv put a b --if-revision
kv put a b --if-revision x
kv del a --if-revision -1
kv get a -o yaml
kv get a --timeout 2
kv get a --timeout 61s
kv get a --api ftp://example.com
kv list --limit 0
kv list --limit x
kv watch --from x
kv watch --kind keys
events --failover --follow
serve --auth-token geheim
serve --auth-token=geheim
serve --node-id
serve --enabled=perhaps
serve --node-idd 1
serve now
token extra
help frobnicate
help kv gte
`

//test:long
func TestSession(t *testing.T) {
	c, dir := newCLI(t, fakenode.New()), t.TempDir()
	run := func(stdin string, args ...string) (code int, stdout, stderr string) {
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "DIR", dir)
		}
		code, stdout, stderr = c.run(stdin, args...)
		return code, strings.ReplaceAll(stdout, dir, "DIR"), strings.ReplaceAll(stderr, dir, "DIR")
	}
	transcript(t, "session", session, run, c.url)
}

func TestMistakes(t *testing.T) {
	c := &cli{t, "http://127.0.0.1:1"} // where nothing listens
	transcript(t, "mistakes", mistakes, c.run, c.url)
}

func TestRestartAdvice(t *testing.T) {
	f := fakenode.New()
	c := newCLI(t, f)
	for _, want := range []struct {
		risk string
		of   protocol.NodeID
		text string
	}{
		{"", 0, "it is safe to restart one node"},
		{"node 3 does not answer", 0, "restart no node now: node 3 does not answer"},
		{"failover is paused", 1, "do not restart node 1, the primary: failover is paused"},
	} {
		f.Lock()
		f.Current.RestartRisk, f.Current.RestartRiskOf = want.risk, want.of
		f.Unlock()
		if _, stdout, stderr := c.run("", "status"); !strings.Contains(stdout, want.text) {
			t.Errorf("want %q: %s%s", want.text, stdout, stderr)
		}
	}
}

// A switchover against the priorities does not last, and the command says so.
func TestSwitchoverAgainstPriorities(t *testing.T) {
	f := fakenode.New()
	f.Known[0].Priority, f.Known[1].Priority = 5, 1
	c := newCLI(t, f)
	const hint = "node 1 has a higher priority, and will soon be primary instead: `aiondb-ha node drain 1` prevents that\n"
	for _, to := range []string{"2", "1"} {
		if _, stdout, stderr := c.run("", "switchover", "--to", to); strings.Contains(stdout, hint) != (to == "2") {
			t.Errorf("to node %s: %s%s", to, stdout, stderr)
		}
	}
	f.Known[0].Maintenance = true
	if _, stdout, stderr := c.run("", "switchover", "--to", "2"); strings.Contains(stdout, "priority") {
		t.Errorf("node 1 is drained: %s%s", stdout, stderr)
	}
}

func TestRefusedConnection(t *testing.T) {
	for url, hint := range map[string]bool{"http://127.0.0.1:7700": false, "http://localhost:7700": false,
		"http://[::1]:7700": false, "http://10.0.0.2:7700": true, "https://db2:7700": true} {
		err := explain(&api.NoAnswerError{URL: url, Err: syscall.ECONNREFUSED})
		if !strings.Contains(err.Error(), "nothing listens at "+url) || strings.Contains(err.Error(), "loopback") != hint {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func TestLongerTimeoutIsAdvisedOnlyIfItCanHelp(t *testing.T) {
	for message, helps := range map[string]bool{"it took long": true, "node 2 hangs: see `aiondb-ha status`": false} {
		err := explain(&api.Error{Code: api.CodeTimeout, Message: message})
		if strings.Contains(err.Error(), "--timeout") != helps {
			t.Errorf("%s: %v", message, err)
		}
	}
}

func TestNoQuorum(t *testing.T) {
	f := fakenode.New()
	f.Err = failover.ErrNoQuorum
	c := newCLI(t, f)
	transcript(t, "noquorum", "kv put a b\nkv get a\nkv get a --stale\nkv list --stale\nconfig set a b\nswitchover\n",
		c.run, c.url)
}

// TestHelp keeps the help of every command in testdata/help.txt.
func TestHelp(t *testing.T) {
	c := &cli{t, "http://127.0.0.1:1"}
	script := "help\n--help\nhelp kv\nhelp kv put\n"
	eachCommand((&app{}).root(), func(c *cobra.Command) {
		if c.HasParent() {
			script += strings.TrimPrefix(c.CommandPath(), "aiondb-ha ") + " --help\n"
		}
	})
	transcript(t, "help", script, c.run, c.url)
}

// TestFlagForms checks that every flag with a value accepts both --flag VALUE and
// --flag=VALUE.
//
//test:long
func TestFlagForms(t *testing.T) {
	samples := map[string]string{"BOOL": "false", "FORMAT": "json", "DURATION": "2s"}
	checked := 0
	eachCommand((&app{}).root(), func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			placeholder, usage := pflag.UnquoteUsage(f)
			if f.Hidden || placeholder == "" || usage == "" {
				return
			}
			checked++
			value := cmp.Or(samples[placeholder], "1")
			for _, form := range [][]string{{"--" + f.Name, value}, {"--" + f.Name + "=" + value}} {
				args := append(strings.Fields(c.CommandPath())[1:], form...)
				found, rest, err := (&app{}).root().Find(joinBooleans(args))
				if err == nil {
					err = found.ParseFlags(rest)
				}
				if err != nil || found.Flags().NArg() > 0 || !found.Flags().Changed(f.Name) {
					t.Errorf("%q: %v, arguments %q", args, err, found.Flags().Args())
				}
			}
		})
	})
	if checked < 100 {
		t.Errorf("only %d flags were found", checked)
	}
}

// TestExamples checks that the program accepts the commands of its help, and
// those of the documents.
func TestExamples(t *testing.T) {
	checked := 0
	prefix := regexp.MustCompile(`^(\$ |[0-9* ]+ )?(sudo )?([A-Z_]+=\S+ )*$`) // a prompt, cron, variables
	check := func(where, text string) {
		for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
			line = regexp.MustCompile(`sudo -u \S+ `).ReplaceAllString(line, "") // the user has the program's name
			before, command, ok := strings.Cut(strings.TrimSpace(line), "aiondb-ha ")
			if !ok || !prefix.MatchString(before) || strings.HasPrefix(command, "= ") { // a dependency in a TOML file
				continue
			}
			command, _, _ = strings.Cut(command, " | ")
			command, _, _ = strings.Cut(command, " #")
			command = regexp.MustCompile(` \d?[<>] ?\S+| &$`).ReplaceAllString(strings.TrimSpace(command), "")
			command = regexp.MustCompile(`'[^']*'|\$\([^)]*\)`).ReplaceAllString(command, "quoted")
			if err := parses(strings.Fields(command)); err != nil {
				t.Errorf("%s: aiondb-ha %s: %v", where, command, err)
			}
			checked++
		}
	}
	eachCommand((&app{}).root(), func(c *cobra.Command) { check(c.CommandPath(), c.Example) })
	documents, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range append(documents, "../../docs/README.md", "../../README.md", "../../SECURITY.md") {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for i, block := range strings.Split(string(raw), "```") {
			if i%2 == 0 { // outside of fences, code is indented
				block = strings.Join(regexp.MustCompile(`(?m)^    .*$`).FindAllString(block, -1), "\n")
			}
			check(path, block)
		}
	}
	if checked < 60 {
		t.Errorf("only %d commands were found", checked)
	}
}

// transcript runs the commands of a script and compares commands and output with
// testdata/NAME.txt.
func transcript(t *testing.T, name, script string, run func(string, ...string) (int, string, string), url string) {
	t.Helper()
	var got strings.Builder
	stdin := ""
	for line := range strings.SplitSeq(strings.TrimSuffix(strings.TrimPrefix(script, "\n"), "\n"), "\n") {
		if text, ok := strings.CutPrefix(line, "< "); ok {
			stdin = text
			continue
		}
		code, stdout, stderr := run(stdin, strings.Fields(line)...)
		stdin = ""
		fmt.Fprintf(&got, "%s\n", strings.TrimRight("$ aiondb-ha "+line, " "))
		for _, text := range []string{stdout, stderr} {
			got.WriteString(text)
			if text != "" && !strings.HasSuffix(text, "\n") {
				got.WriteString("<no line break>\n")
			}
		}
		if code != 0 {
			fmt.Fprintf(&got, "exit %d\n", code)
		}
		got.WriteString("\n")
	}
	text := strings.ReplaceAll(got.String(), url, "http://API")
	text = regexp.MustCompile(`\d\d:\d\d:\d\d\.\d{3}  `).ReplaceAllString(text, "HH:MM:SS.mmm  ")
	text = regexp.MustCompile(`2026-0\d-\d\d \d\d:\d\d:\d\d`).ReplaceAllString(text, "YYYY-MM-DD HH:MM:SS") // local time
	text = regexp.MustCompile(`\(\d+ms\)`).ReplaceAllString(text, "(Nms)")
	path := filepath.Join("testdata", name+".txt")
	if *update {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	g, w := strings.Split(text, "\n"), strings.Split(string(want), "\n")
	for i := range max(len(g), len(w)) {
		if i >= len(g) || i >= len(w) || g[i] != w[i] {
			t.Fatalf("%s:%d: the output changed (run go test -update and read the diff)\ngot  %q\nwant %q", path, i+1,
				strings.Join(g[min(i, len(g)):min(i+5, len(g))], "\n"), strings.Join(w[min(i, len(w)):min(i+5, len(w))], "\n"))
		}
	}
}

//test:long
func TestValuesComeBackByteForByte(t *testing.T) {
	c := newCLI(t, fakenode.New())
	for _, value := range []string{"", "\n", "a\nb", "\x00\xff\xfe", "ü", strings.Repeat("x", api.MaxValueLen)} {
		for _, key := range []string{"k", "a//b/../c", "..", ".", "/", "%2F", "\xff\x00", "ü?#&=", "\x1b[2J"} {
			if code, _, stderr := c.run(value, "kv", "put", key, "-"); code != 0 {
				t.Fatalf("put %q: exit %d: %s", key, code, stderr)
			}
			if code, stdout, stderr := c.run("", "kv", "get", key); code != 0 || stdout != value {
				t.Fatalf("get %q: exit %d, %d bytes for %d: %s", key, code, len(stdout), len(value), stderr)
			}
		}
	}
	if code, _, stderr := c.run(strings.Repeat("x", api.MaxValueLen+1), "kv", "put", "k", "-"); code != 1 ||
		!strings.Contains(stderr, "too large") {
		t.Errorf("exit %d: %s", code, stderr)
	}
	for _, name := range []string{"..", ".", "a//b", "/", "ü?#"} { // a ServeMux would clean these paths
		if code, _, stderr := c.run("", "config", "set", name, "v"); code != 0 {
			t.Errorf("config set %q: exit %d: %s", name, code, stderr)
		}
		if code, stdout, stderr := c.run("", "config", "get", name); code != 0 || stdout != "v\n" {
			t.Errorf("config get %q: exit %d: %s%s", name, code, stdout, stderr)
		}
	}
	if _, stdout, _ := c.run("", "kv", "list"); strings.Contains(stdout, "\x1b") {
		t.Errorf("a key is printed without escapes: %q", stdout)
	}
}

func TestJSONIsOneDocument(t *testing.T) {
	c := newCLI(t, fakenode.New())
	for _, line := range []string{
		"status", "nodes", "shards", "config list", "kv list", "kv put a b", "kv get a", "version",
		"node add a:1", "switchover",
	} {
		code, stdout, stderr := c.run("", append(strings.Fields(line), "--json")...)
		var document map[string]any
		if err := json.Unmarshal([]byte(stdout), &document); code != 0 || err != nil || stderr != "" {
			t.Errorf("%s --json: exit %d, %v, stderr %q: %q", line, code, err, stderr, stdout)
		}
	}
}

func TestNobodyThere(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	url := "http://" + l.Addr().String()
	l.Close()
	c := &cli{t, url}
	for _, line := range []string{"status", "nodes", "kv get a", "kv put a b", "events", "events --follow", "switchover"} {
		code, stdout, stderr := c.run("", strings.Fields(line)...)
		want := "aiondb-ha: nothing listens at " + url +
			": start a node with aiondb-ha serve, or name another with --api URL\n"
		if code != 1 || stdout != "" || stderr != want {
			t.Errorf("%s: exit %d, %q, %q", line, code, stdout, stderr)
		}
	}
	if code, _, stderr := (&cli{t, ""}).run("", "status", "--api", "http://name.invalid:1"); code != 1 ||
		!strings.Contains(stderr, "no answer from http://name.invalid:1") {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

// TestSeveralNodes checks that --api can name several nodes, and that a write whose
// outcome is unknown is reported as such.
func TestSeveralNodes(t *testing.T) {
	silent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ready" { // it fails after the client has chosen it
			_, _ = w.Write([]byte(`{"ok":true}`))
			return
		}
		panic(http.ErrAbortHandler)
	}))
	defer silent.Close()
	good := newCLI(t, fakenode.New())
	for _, c := range []struct {
		nodes, line string
		code        int
		says        string
	}{
		{nowhere(t) + "," + good.url, "kv put a b", 0, "a is set"},
		{silent.URL + "," + good.url, "status", 0, "primary"},
		{silent.URL + "," + good.url, "kv put a c", 1, "the write may or may not take effect"},
		{nowhere(t) + "," + nowhere(t), "status", 1, "connection refused; no answer from http://127.0.0.1:"},
	} {
		code, stdout, stderr := good.run("", append(strings.Fields(c.line), "--api", c.nodes)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.says) || strings.Count(stderr, "\n") != c.code {
			t.Errorf("%s: exit %d, want %d and %q: %s%s", c.line, code, c.code, c.says, stdout, stderr)
		}
	}
	if _, stdout, _ := good.run("", "kv", "get", "a"); stdout != "b" {
		t.Errorf("the second node has %q: a write of unknown outcome was repeated", stdout)
	}
}

func TestSomebodyElseThere(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/kv") {
			http.Error(w, "<html>nothing here</html>", 404)
			return
		}
		fmt.Fprint(w, "<html>hello</html>")
	}))
	defer server.Close()
	c := &cli{t, server.URL}
	for _, line := range []string{"status", "kv get a"} {
		code, _, stderr := c.run("", strings.Fields(line)...)
		if code != 1 || !strings.Contains(stderr, "is not the API of an aiondb-ha node") ||
			strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit %d: %s", line, code, stderr)
		}
	}
}

// TestScheme checks that the scheme follows from the settings of a node in the
// environment. Package api has the rule for other cases.
func TestScheme(t *testing.T) {
	for _, c := range []struct{ variable, address, want string }{
		{"", "127.0.0.1:7700", "127.0.0.1:7700"},
		{"AIONDB_HA_API_TLS=on", "127.0.0.1:7700", "https://127.0.0.1:7700"},
		{"AIONDB_HA_API_TLS=false", "10.0.0.1:7700", "http://10.0.0.1:7700"},
		{"AIONDB_HA_API_TLS=on", "http://127.0.0.1:7700", "http://127.0.0.1:7700"},
		{"AIONDB_HA_API_TLS_CERT=x.pem", "127.0.0.1:7700", "https://127.0.0.1:7700"},
	} {
		if got := (&app{environ: []string{c.variable}}).withScheme(c.address); got != c.want {
			t.Errorf("%s, %s: %s, want %s", c.variable, c.address, got, c.want)
		}
	}
}

func TestFollow(t *testing.T) {
	f := fakenode.New()
	server := httptest.NewServer(handler(f, credentials.Tokens{}))
	t.Cleanup(server.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	out := &lineWriter{lines: make(chan string, 16)}
	var errs bytes.Buffer
	a := &app{ctx: ctx, stdout: out, stderr: &errs}
	code := make(chan int, 1)
	go func() { code <- a.run([]string{"events", "--follow", "--api", server.URL, "--after", "2", "--json"}) }()
	for seq := uint64(3); seq <= 5; seq++ {
		var record failover.Record
		if err := json.Unmarshal([]byte(<-out.lines), &record); err != nil || record.Seq != seq {
			t.Fatalf("event %d: %+v, %v", seq, record, err)
		}
		if seq < 5 {
			f.Live <- failover.Record{Seq: seq + 1, Event: "ElectionWon"}
		}
	}
	cancel()
	if got := <-code; got != 0 {
		t.Errorf("exit %d: %s", got, errs.String())
	}
}

// TestWatch checks the output of kv watch, and how it ends.
func TestWatch(t *testing.T) {
	f := fakenode.New()
	server := httptest.NewServer(handler(f, credentials.Tokens{}))
	t.Cleanup(server.Close)
	for _, c := range []raftcommand.Command{
		raftcommand.KvWrite{Key: []byte("a"), Value: []byte("1\x1b[2J")}, raftcommand.KvWrite{Key: []byte("b")},
		raftcommand.UpdateConfig{Key: "mode", Value: "fast"}, raftcommand.KvWrite{Key: []byte("a"), Delete: true},
	} {
		if _, err := f.Propose(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	for args, want := range map[string][]string{
		"a --from 1":          {"1 a = 1\\x1b[2J\n", "4 a deleted\n"},
		"--from 3 --kind all": {"3 setting mode = fast\n", "4 a deleted\n"},
		"--from 4 --json":     {`{"kind":"key","key":"a","revision":4,"deleted":true,"cursor":"4-1"}` + "\n"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		out := &lineWriter{lines: make(chan string, 16)}
		var errs bytes.Buffer
		a := &app{ctx: ctx, stdout: out, stderr: &errs}
		code := make(chan int, 1)
		go func() { code <- a.run(append([]string{"kv", "watch", "--api", server.URL}, strings.Fields(args)...)) }()
		for _, line := range want {
			if got := <-out.lines; got != line {
				t.Errorf("%s: got %q, want %q", args, got, line)
			}
		}
		cancel()
		if got := <-code; got != 0 {
			t.Errorf("%s: exit %d: %s", args, got, errs.String())
		}
	}
	f.Updates.Apply(fsm.Change{Index: 9, Term: 1, Command: raftcommand.Noop{}, Restored: true})
	c := &cli{t, server.URL}
	if code, _, stderr := c.run("", "kv", "watch", "--from", "4"); code != 1 ||
		!strings.Contains(stderr, "from revision 10 on") {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

// lineWriter sends each write to a channel.
type lineWriter struct{ lines chan string }

func (w *lineWriter) Write(b []byte) (int, error) {
	w.lines <- string(b)
	return len(b), nil
}

// An error that repeats an argument shows its control characters as text.
func TestErrorsEchoNoEscapes(t *testing.T) {
	const clear = "\x1b[2J"
	for _, args := range [][]string{
		{"token", "--name", clear},
		{"token", "-o", filepath.Join(t.TempDir(), clear, "secret")},
		{"demo", "--profile", clear},
	} {
		code, _, stderr := (&cli{t, ""}).run("", args...)
		if code == 0 || strings.Contains(stderr, clear) || !strings.Contains(stderr, `\x1b[2J`) {
			t.Errorf("%q: exit %d: %q", args, code, stderr)
		}
	}
}

func TestToken(t *testing.T) {
	c := &cli{t, ""}
	seen := map[string]bool{}
	for range 3 {
		code, stdout, stderr := c.run("", "token")
		if code != 0 || !regexp.MustCompile(`^[A-Za-z0-9_-]{43}\n$`).MatchString(stdout) || stderr != "" || seen[stdout] {
			t.Fatalf("exit %d: %q %q", code, stdout, stderr)
		}
		seen[stdout] = true
	}
	path := filepath.Join(t.TempDir(), "secret")
	if code, stdout, stderr := c.run("", "token", "-o", path); code != 0 || stdout != "" || stderr != "" {
		t.Fatalf("exit %d: %q %q", code, stdout, stderr)
	}
	raw, err := os.ReadFile(path)
	if err != nil || len(raw) != 44 {
		t.Fatalf("%q, %v", raw, err)
	}
	if info, _ := os.Stat(path); info.Mode().Perm() != 0o600 && runtime.GOOS != "windows" {
		t.Errorf("mode %v", info.Mode())
	}
	if code, _, stderr := c.run("", "token", "-o", path); code != 1 || !strings.Contains(stderr, "already exists") {
		t.Errorf("exit %d: %q", code, stderr)
	}
	if again, _ := os.ReadFile(path); !bytes.Equal(raw, again) {
		t.Error("the old secret was overwritten")
	}
}

func TestServeTellsEveryFault(t *testing.T) {
	dir := t.TempDir()
	var out, errs bytes.Buffer
	a := &app{ctx: t.Context(), stdin: strings.NewReader(""), stdout: &out, stderr: &errs,
		environ: []string{
			"AIONDB_HA_NODE_ID=9", "AIONDB_HA_CLUSTER_NODES=127.0.0.1:7600", "AIONDB_HA_AUTH_TOKEN=short",
			"AIONDB_HA_DATA_DIR=" + dir,
		}}
	if code := a.run([]string{"serve"}); code != 1 {
		t.Errorf("exit %d", code)
	}
	want := "aiondb-ha: AIONDB_HA_NODE_ID: there is no node 9 in the list of 1: " +
		"set this node's position in it, counted from 1\n" +
		"aiondb-ha: AIONDB_HA_AUTH_TOKEN: the cluster secret has 5 bytes and needs at least 32: " +
		"make one with `aiondb-ha token`\n"
	if errs.String() != want || out.String() != "" {
		t.Errorf("got\n%s%swant\n%s", out.String(), errs.String(), want)
	}
	a.environ, out, errs = []string{"AIONDB_HA_ENABLED=false"}, bytes.Buffer{}, bytes.Buffer{}
	if code := a.run([]string{"serve"}); code != 1 ||
		!strings.Contains(errs.String(), "switched off: set AIONDB_HA_ENABLED to true") {
		t.Errorf("exit %d: %s", code, errs.String())
	}
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		t.Errorf("left behind: %v", entries)
	}
}

//test:long
func TestLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node-1")
	store, err := jsonlstore.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	data := func(c raftcommand.Command) []byte {
		raw, err := raftcommand.Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	err = store.StoreLogs([]*raft.Log{
		{
			Index: 1,
			Term:  1,
			Type:  raft.LogConfiguration,
			Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
				{ID: "1", Address: "a:1"}, {ID: "2", Address: "b:1", Suffrage: raft.Nonvoter}}}),
		},
		{Index: 2, Term: 1, Type: raft.LogCommand, Data: data(raftcommand.AddNode{NodeID: 2, Address: "b:1"})},
		{
			Index: 3, Term: 2, Type: raft.LogCommand,
			Data: data(raftcommand.KvWrite{Key: []byte("greeting"), Value: []byte("hello\x1b[2J")}),
		},
		{Index: 4, Term: 2, Type: raft.LogCommand, Data: data(raftcommand.KvWrite{Key: []byte("greeting"), Delete: true})},
		{Index: 5, Term: 2, Type: raft.LogCommand, Data: []byte{0xff}},
	})
	if err := errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	c := &cli{t, "http://127.0.0.1:1"}
	good := "log cat DIR\nlog cat DIR --from 3 --to 4 --json\nlog verify DIR\n"
	run := func(stdin string, args ...string) (int, string, string) {
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "DIR", dir)
		}
		code, stdout, stderr := c.run(stdin, args...)
		return code, strings.ReplaceAll(stdout, dir, "DIR"), strings.ReplaceAll(stderr, dir, "DIR")
	}
	transcript(t, "log", good, run, c.url)
	code, stdout, _ := run("", "log", "verify", "DIR", "--json")
	var v verdict
	if err := json.Unmarshal([]byte(stdout), &v); code != 0 || err != nil || !v.OK || v.Entries != 5 || v.First != 1 ||
		v.Last != 5 {
		t.Errorf("exit %d, %v: %s", code, err, stdout)
	}

	path := filepath.Join(dir, jsonlstore.LogFile)
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	raw[bytes.Index(raw, []byte("b:1"))] = 'c'
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	offset := bytes.IndexByte(raw, '\n') + 1
	place := fmt.Sprintf("%s: line 2, byte offset %d", filepath.Join("DIR", jsonlstore.LogFile), offset)
	code, stdout, stderr := run("", "log", "verify", "DIR", "--json")
	if err := json.Unmarshal([]byte(stdout), &v); err != nil || v.OK || v.DamageCount != 1 || v.Damage[0].Line != 2 ||
		v.Damage[0].Offset != int64(offset) {
		t.Errorf("%v: %s", err, stdout)
	}
	if code != 1 || !strings.Contains(stderr, place) || strings.Count(stderr, "\n") != 1 {
		t.Errorf("exit %d, want %q in %q", code, place, stderr)
	}
	if code, stdout, stderr = run("", "log", "verify", "DIR"); code != 1 ||
		!strings.Contains(stdout, "damaged, places: 1") ||
		!strings.Contains(stderr, place) {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	if code, stdout, stderr = run("", "log", "cat", "DIR"); code != 1 || strings.Count(stdout, "\n") != 4 ||
		!strings.Contains(stderr, place) {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	for _, verb := range []string{"cat", "verify"} {
		if code, _, stderr := run("", "log", verb, filepath.Join("DIR", "none")); code != 1 ||
			strings.Count(stderr, "\n") != 1 {
			t.Errorf("log %s of a missing directory: exit %d: %s", verb, code, stderr)
		}
	}
}

// A new node waits for the others, and does not know the voters yet.
func TestStatusOfANewNode(t *testing.T) {
	var out bytes.Buffer
	s := api.Status{Quorum: api.Quorum{Needed: 1}}
	if err := statusTable(s, term.Style{}).Write(&out, term.Style{}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "quorum    no voters are known yet") {
		t.Error(out.String())
	}
}
