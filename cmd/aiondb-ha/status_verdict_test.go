package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestStatusAndItsCheck(t *testing.T) {
	finds := func(code string) func(*api.Status) {
		return func(s *api.Status) { s.Findings = findings.Each(code, protocol.NoNode, "a|b\n\x1b[2J") }
	}
	for _, want := range []struct {
		change        func(*api.Status)
		code          int
		status, check string
	}{
		{func(*api.Status) {}, 0, `^verdict +Node 1 is primary\nnext +Nothing to do.\nnode `,
			"OK: Node 1 is primary | critical=0 warning=0 info=0\n"},
		{finds(codes.PostgresRestartPending), 0, `^.*\nnext +Run .aiondb-ha postgres restart`, "OK: "},
		{finds(findings.FailoverPaused), 1, `^.*\n.*\nfinding +warning \[failover_paused\] .*\nrunbook .*#failover_paused\n`,
			"WARNING: Node 1 is primary, with warnings [failover_paused] | critical=0 warning=1 info=0\nRun "},
		{finds(codes.PostgresReadOnly), 2, `^verdict .*critical`, "CRITICAL: "},
		{func(s *api.Status) { s.Quorum.Reachable = 1 }, 2, `^verdict +No quorum.*\nnext .*recover`, "CRITICAL: No quorum"},
		{func(s *api.Status) { s.Archive = &protocol.ArchiveState{} }, 0, `\nbackup +none known`, "OK: "},
		{func(s *api.Status) { s.Archive = &protocol.ArchiveState{LastBackup: time.Now().Add(-80 * time.Hour)} }, 0,
			`\nbackup +3d ago\n`, "OK: "},
	} {
		f := fakenode.New()
		f.Current.Quorum.Reachable, f.Known[2].Alive, f.Known[2].Voter = 3, true, true
		want.change(&f.Current)
		withoutVerdict := http.NewServeMux()
		withoutVerdict.Handle("/", handler(f, credentials.Tokens{}))
		withoutVerdict.HandleFunc("/v1/overview", http.NotFound)
		older := httptest.NewServer(withoutVerdict)
		t.Cleanup(older.Close)
		for _, c := range []*cli{newCLI(t, f), {t, older.URL}} {
			if code, out, _ := c.run("", "status"); code != 0 || !regexp.MustCompile(want.status).MatchString(out) {
				t.Errorf("exit %d, want 0 and %s:\n%s", code, want.status, out)
			}
			code, out, _ := c.run("", "status", "--check")
			if code != want.code || !strings.HasPrefix(out, want.check) || strings.Count(out, "|") != 1 ||
				strings.Contains(out, "\x1b") {
				t.Errorf("exit %d, want %d and %q:\n%s", code, want.code, want.check, out)
			}
			_, plain, _ := c.run("", "status", "--json")
			if code, out, _ := c.run("", "status", "--check", "--json"); code != want.code || out != plain {
				t.Errorf("exit %d, want %d and the usual JSON:\n%s", code, want.code, out)
			}
		}
	}
}

// The exit codes 1 and 2 would be statements about the cluster.
func TestCheckWithoutAVerdictIsUnknown(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	c := &cli{t, server.URL}
	for _, flags := range []string{"--check", "--check --json", "--wrong --check", "--check extra", "--check=perhaps"} {
		code, out, errs := c.run("", strings.Fields("status "+flags)...)
		if code != 3 || errs == "" && !strings.HasPrefix(out, "UNKNOWN: ") {
			t.Errorf("%s: exit %d: %s%s", flags, code, out, errs)
		}
	}
}

func TestCheckWithoutAnAnswerPrintsJSON(t *testing.T) {
	var printed api.Error
	code, out, _ := (&cli{t, nowhere(t)}).run("", "status", "--check", "--json")
	if err := json.Unmarshal([]byte(out), &printed); code != 3 || err != nil || printed.Message == "" {
		t.Errorf("exit %d, %v: %s", code, err, out)
	}
}

func TestStatusOfAStoppedServiceNamesItsLog(t *testing.T) {
	var out strings.Builder
	a := &app{ctx: t.Context(), stdout: &out, stderr: &out, configDir: t.TempDir()}
	config := `{"node_id": 1, "cluster_nodes": "127.0.0.1:7600", "api_addr": "` +
		strings.TrimPrefix(nowhere(t), "http://") + `"}`
	must(t, os.WriteFile(a.configDir+"/config.json", []byte(config), 0o600))
	if code := a.run([]string{"status"}); code != 1 || !strings.Contains(out.String(), "journalctl") {
		t.Errorf("exit %d: %s", code, out.String())
	}
}
