package e2e

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
)

// The writes of a torture cross the layout's links, its bound grows with them, and slow-net happens on top.
func TestTortureInALayout(t *testing.T) {
	networktest.Require(t)
	d := startIn(t, t.TempDir(), "torture", "--json", "--profile", "calm", "--layout", "thin", "--steps", "1",
		"--require", "slow-net", "--seed", "1", "--minutes", "0.1")
	stdout, code := d.wait(t)
	v := tortureVerdict(t, stdout)
	if code != 0 || v.Layout != "thin" || v.Faults[torture.FaultSlowNet] != 1 || v.WriteP50MS < 20 ||
		v.MaxGapMS != 5000+30*20 {
		t.Errorf("status %d: %s%s", code, stdout, d.stderr)
	}
	d.nothingLeft(t, true)
	d.noDirLeft(t)
}

func TestTortureAcrossRegions(t *testing.T) {
	networktest.Require(t)
	d := startIn(t, t.TempDir(), "torture", "--json", "--layout", "regions", "--target", "primary",
		"--require", "kill,switchover,isolate", "--minutes", "0.33")
	stdout, code := d.wait(t)
	if v := tortureVerdict(t, stdout); code != 0 || len(v.Failovers) < 3 || v.WriteP50MS < 30 {
		t.Errorf("status %d: %s%s", code, stdout, d.stderr)
	}
	d.nothingLeft(t, true)
}

// A demo at distance runs in namespaces, and a browser outside them can still watch it and kill a node.
func TestDemoInALayout(t *testing.T) {
	networktest.Require(t)
	d := startIn(t, t.TempDir(), "demo", "--play", "--profile", "calm", "--layout", "zones")
	d.readTo(t, "round trip to site 1")
	d.readTo(t, "your turn")
	var page string
	for page == "" {
		line, err := d.stdout.ReadString('\n')
		if err != nil {
			t.Fatalf("the demo names no page: %v\n%s", err, d.stderr)
		}
		page = regexp.MustCompile(`http://\S+/`).FindString(line)
	}
	ask := func(method, path, site string, want int, says string) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), method, page+path, nil)
		request.Header.Set("Sec-Fetch-Site", site)
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		if body, _ := io.ReadAll(answer.Body); answer.StatusCode != want || !strings.Contains(string(body), says) {
			t.Errorf("%s /%s, %s: status %d, want %d and %s:\n%s", method, path, site, answer.StatusCode, want, says, body)
		}
	}
	ask(http.MethodPost, "demo/kill/1", "cross-site", http.StatusForbidden, "")
	ask(http.MethodPost, "demo/kill/2", "same-origin", http.StatusOK, "")
	ask(http.MethodGet, "v1/overview", "same-origin", http.StatusOK, `{"1":"running","2":"dead","3":"running"}`)
	if err := syscall.Kill(-d.cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if rest, code := d.wait(t); code != 0 {
		t.Errorf("status %d: %s\n%s", code, d.stderr, rest)
	}
	d.nothingLeft(t, true)
	d.noDirLeft(t)
}
