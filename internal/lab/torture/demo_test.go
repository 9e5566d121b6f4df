package torture

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

func fakeDemo(how string, out *bytes.Buffer) DemoConfig {
	return DemoConfig{
		Cluster: localcluster.Config{Args: []string{}, Env: []string{fakeEnv + "=" + how}},
		Out:     out, Program: "aiondb-ha", Version: "test",
	}
}

// temporaries lists the clusters' directories in the private temporary directory of this
// test.
func temporaries(t *testing.T) func() []string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	return func() []string {
		found, err := filepath.Glob(filepath.Join(dir, "*"))
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
}

func TestDemo(t *testing.T) {
	left := temporaries(t)
	var out bytes.Buffer
	v, err := Demo(deadline(t, 60*time.Second), fakeDemo("member", &out))
	if err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	if !v.OK || v.Nodes != 3 || v.LostWrites != 0 || v.DualPrimaryAcks != 0 || v.AckedWrites < writesBefore ||
		v.Version != "test" || v.DurationMS <= 0 {
		t.Errorf("verdict %+v", v)
	}
	if len(v.Failovers) != 2 || v.Failovers[0].Fault != string(FaultKill) ||
		v.Failovers[1].Fault != string(FaultSwitchover) {
		t.Fatalf("failovers %+v", v.Failovers)
	}
	for _, f := range v.Failovers {
		if f.OldPrimary == f.NewPrimary || f.Epoch < 2 || f.FailoverMS <= 0 {
			t.Errorf("failover %+v", f)
		}
	}
	if v.Failovers[1].NewPrimary != v.Failovers[0].OldPrimary {
		t.Errorf("the switchover did not return the primacy: %+v", v.Failovers)
	}
	for _, word := range []string{"elect", "kill -9", "promoted", "rejoin", "switchover", "proof", "0 lost",
		"health check timeout: 500 ms here, 250 ms by default"} {
		if !strings.Contains(out.String(), word) {
			t.Errorf("the output does not contain %q:\n%s", word, out.String())
		}
	}
	if strings.ContainsAny(out.String(), "\x1b\r") {
		t.Errorf("escape sequences in output that is not for a terminal: %q", out.String())
	}
	if files := left(); len(files) > 0 {
		t.Errorf("left behind: %v", files)
	}
}

func TestDemoTellsWhatWasLost(t *testing.T) {
	left := temporaries(t)
	var out bytes.Buffer
	v, err := Demo(deadline(t, 60*time.Second), fakeDemo("lossy", &out))
	if err == nil || v.OK || v.LostWrites == 0 ||
		!strings.Contains(v.Reason, "acknowledged writes are lost, the first: ") {
		t.Fatalf("a cluster that loses writes got %+v, %v\n%s", v, err, out.String())
	}
	if files := left(); len(files) != 1 || v.Dir != files[0] {
		t.Errorf("kept %v, but the verdict has the path %q", files, v.Dir)
	}
	if _, err := os.Stat(filepath.Join(v.Dir, "requests.jsonl")); err != nil {
		t.Error(err)
	}
}

// A refused switchover is reported, but the demo succeeds, because no write is lost.
//
//test:long
func TestDemoGoesOnWithoutSwitchover(t *testing.T) {
	temporaries(t)
	var out bytes.Buffer
	v, err := Demo(deadline(t, 60*time.Second), fakeDemo("stubborn", &out))
	if err != nil || !v.OK || len(v.Failovers) != 1 {
		t.Fatalf("got %+v, %v\n%s", v, err, out.String())
	}
	if len(v.Notes) != 1 || !strings.Contains(v.Notes[0], "not today") || !strings.Contains(out.String(), "not today") {
		t.Errorf("notes %q\n%s", v.Notes, out.String())
	}
}

// A switchover can end with the old primary in a new epoch.
//
//test:long
func TestDemoHandsOverToNobody(t *testing.T) {
	temporaries(t)
	var out bytes.Buffer
	if _, err := Demo(deadline(t, 60*time.Second), fakeDemo("clinging", &out)); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	if text := out.String(); strings.Contains(text, "hands over") || !strings.Contains(text, "is elected again") {
		t.Errorf("the demo does not say that the primary has stayed:\n%s", text)
	}
}

func TestDemoNamesABrokenNode(t *testing.T) {
	temporaries(t)
	var out bytes.Buffer
	v, err := Demo(deadline(t, 60*time.Second), fakeDemo("broken", &out))
	if err == nil || v.OK || !strings.Contains(v.Reason, "this node is broken: repair it") {
		t.Fatalf("got %+v, %v", v, err)
	}
}

// An interruption at any step ends the demo immediately and leaves nothing behind.
func TestDemoInterrupted(t *testing.T) {
	for _, word := range []string{"dashboard", "elect", "acknowledged,", "kill -9", "promoted", "rejoin"} {
		t.Run(word, func(t *testing.T) {
			left := temporaries(t)
			ctx, cancel := context.WithCancel(deadline(t, 60*time.Second))
			defer cancel()
			cfg := fakeDemo("member", nil)
			cfg.Out, cfg.Style, cfg.Live = &cancelAt{word: word, cancel: cancel}, term.Colored(), true
			v, err := Demo(ctx, cfg)
			if !errors.Is(err, ErrInterrupted) || v.OK {
				t.Errorf("got %+v, %v", v, err)
			}
			if files := left(); len(files) > 0 {
				t.Errorf("left behind: %v", files)
			}
		})
	}
}

// cancelAt is a writer that cancels a context when a certain word is written.
type cancelAt struct {
	word   string
	cancel func()
}

func (c *cancelAt) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(c.word)) {
		c.cancel()
	}
	return len(p), nil
}

// After the fixed steps the cluster continues to run: killed nodes are restarted, a new
// primary is reported, and the data is checked again at the end.
//
//test:long
func TestDemoPlay(t *testing.T) {
	left := temporaries(t)
	ctx, cancel := context.WithCancel(deadline(t, 60*time.Second))
	defer cancel()
	cfg := fakeDemo("member", nil)
	out := &killWhenInvited{cancel: cancel}
	cfg.Out, cfg.Play = out, true
	v, err := Demo(ctx, cfg)
	if err != nil || !v.OK {
		t.Fatalf("got %+v, %v\n%s", v, err, out.text.String())
	}
	if n := len(v.Failovers); n < 3 || v.Failovers[n-1].Fault != localcluster.NoFault {
		t.Errorf("a failover after the fixed steps is attributed to one of their faults: %+v", v.Failovers)
	}
	for _, word := range []string{"your turn", "has ended", "is primary in epoch 4", "restarts from its directory",
		"0 lost"} {
		if !strings.Contains(out.text.String()[out.invited:], word) {
			t.Errorf("not reported: %q\n%s", word, out.text.String()[out.invited:])
		}
	}
	if files := left(); len(files) > 0 {
		t.Errorf("left behind: %v", files)
	}
}

func TestDemoValidate(t *testing.T) {
	for nodes, ok := range map[int]bool{0: true, 1: false, 2: false, 3: true, 9: true, 10: false} {
		if err := (DemoConfig{Cluster: localcluster.Config{Nodes: nodes}}).Validate(); (err == nil) != ok {
			t.Errorf("%d nodes: %v", nodes, err)
		}
	}
}

func TestChart(t *testing.T) {
	acks := []localcluster.Op{ack("a", 1, 0), ack("b", 1, 1*ms), ack("c", 1, 2*ms), ack("d", 1, 21*ms), ack("e", 2, 99*ms)}
	bars, marks := chart(acks, []event{{at: 30 * ms, name: "kill"}, {at: 40 * ms, name: "x"},
		{at: time.Second, name: "never"}}, 0, 100*ms, 10)
	if bars != "█·▃······▃" {
		t.Errorf("bars %q", bars)
	}
	if strings.Join(marks, "|") != "   ↑kill|    ↑x" {
		t.Errorf("marks %q", marks)
	}
	if bars, _ := chart(nil, nil, 0, 0, 10); bars != "" {
		t.Errorf("%q is not in the chart", bars)
	}
}

func TestMarksStayInTheChart(t *testing.T) {
	for first := range chartWidth {
		for second := first; second < chartWidth; second++ {
			lines := mark(mark(nil, "kill -9 a replica", first, chartWidth), "switchover", second, chartWidth)
			var arrows []int
			for _, line := range lines {
				for column, r := range []rune(line) {
					if r == '↑' || column >= chartWidth {
						arrows = append(arrows, column)
					}
				}
			}
			if len(arrows) != 2 || arrows[0] != first || arrows[1] != second {
				t.Fatalf("events at %d and %d: %q", first, second, lines)
			}
		}
	}
}

func TestCutRecords(t *testing.T) {
	before := []jsonlstore.TermSpan{{Term: 1, First: 1, Last: 10}, {Term: 2, First: 11, Last: 14},
		{Term: 3, First: 15, Last: 15}}
	for _, tt := range []struct {
		after []jsonlstore.TermSpan
		want  int
	}{
		{before, 0},
		{[]jsonlstore.TermSpan{{Term: 1, First: 1, Last: 10}, {Term: 2, First: 11, Last: 12},
			{Term: 4, First: 13, Last: 99}}, 3},
		{[]jsonlstore.TermSpan{{Term: 1, First: 1, Last: 9}, {Term: 4, First: 10, Last: 99}}, 6},
		{append(before[:2:2], jsonlstore.TermSpan{Term: 3, First: 15, Last: 20}), 0},
		{nil, 15},
	} {
		if got := cutRecords(before, tt.after); got != tt.want {
			t.Errorf("%v: %d records cut, want %d", tt.after, got, tt.want)
		}
	}
}

// killWhenInvited follows the hints: it kills the primary with the suggested command,
// waits until that node starts again, and ends the demo.
type killWhenInvited struct {
	text    strings.Builder
	invited int
	killed  bool
	cancel  func()
}

func (k *killWhenInvited) Write(p []byte) (int, error) {
	k.text.Write(p)
	line := string(p)
	switch _, after, hint := strings.Cut(line, "    kill -9 "); {
	case strings.Contains(line, "your turn"):
		k.invited = k.text.Len() - len(p)
	case hint && k.invited > 0 && !k.killed:
		pid, err := strconv.Atoi(strings.Fields(after)[0])
		if err == nil && syscall.Kill(pid, syscall.SIGKILL) == nil {
			k.killed = true
		}
	case k.killed && strings.Contains(line, "restarts from"):
		k.cancel()
	}
	return len(p), nil
}
