package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/postgres"
)

// tortureVerdict decodes the last line on standard output.
func tortureVerdict(t *testing.T, stdout string) torture.Verdict {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	var v torture.Verdict
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &v); err != nil {
		t.Fatalf("last line of standard output: %v\n%s", err, stdout)
	}
	return v
}

// tortureGap is the longest time without a primary that the tortures of these tests allow. It is twice the default,
// because they may have the race detector, or a busy machine. `make torture` has the real limit.
const tortureGap = 10 * time.Second

// A short torture with the faults that this machine allows. On failure the output has the seed
// to repeat it. There are no strangers: with the race detector, the nodes have no time for a
// thousand more connections.
func TestTorture(t *testing.T) {
	tortures(t, t.TempDir(), 4*tortureGap, "kill,switchover,blackout,read-only", "strangers", "--profile", "calm")
}

// A cluster that replaces its primary too late fails the run.
func TestTortureNoticesAnOutage(t *testing.T) {
	d := startIn(t, t.TempDir(), "torture", "--json", "--profile", "calm", "--max-gap", "500ms", "--require", "pause",
		"--steps", "1")
	stdout, code := d.wait(t)
	if v := tortureVerdict(t, stdout); code != 1 || v.OK || !strings.Contains(v.Reason, "no write was acknowledged for") {
		t.Errorf("status %d: %s", code, stdout)
	}
}

// The same with PostgreSQL servers.
func TestTorturePostgres(t *testing.T) {
	slow(t)
	bin, err := postgres.FindBin()
	if errors.Is(err, postgres.ErrNotInstalled) {
		t.Skip(err)
	}
	if guard, err := postgres.FindGuard(bin); err != nil || guard == "" {
		t.Skipf("without aiondb_guard a former primary may answer reads; see docs/postgresql/overview.md (%v)", err)
	}
	tortures(t, postgresHome(t), time.Minute, "isolate,wake-kill,switchover,backlog,strangers,login-storm", "",
		"--engine", "postgres", "--seed", "3", "--max-wrong-probe", (tortureGap / 2).String())
}

// tortures runs a torture with its files in a directory, and checks the verdict. The required faults must happen.
// The fault without does not, and voters do not change, which takes long. See TestAddAndRemoveNodes.
func tortures(t *testing.T, dir string, length time.Duration, required string, without torture.Fault, args ...string) {
	t.Helper()
	if tortureGap > length/4 {
		t.Fatalf("a run of %v says little about outages of %v", length, tortureGap)
	}
	faults := slices.DeleteFunc(torture.FaultNames(), func(name string) bool {
		return slices.Contains([]torture.Fault{without, torture.FaultVoter, torture.FaultCalm}, torture.Fault(name))
	})
	args = append([]string{"torture", "--json", "--minutes", fmt.Sprint(length.Minutes()), "--max-gap",
		tortureGap.String(), "--faults", strings.Join(faults, ","), "--require", required}, args...)
	d := startIn(t, dir, args...)
	stdout, code := d.wait(t)
	v := tortureVerdict(t, stdout)
	t.Logf("seed %d, network %s, disk %s, faults %v, left out %v", v.Seed, v.Network, v.Disk, v.Faults, v.LeftOut)
	if code != 0 || !v.OK {
		t.Fatalf("status %d: %s\nthe script, seed %d:\n%s\n%s", code, v.Reason, v.Seed, strings.Join(v.Script, "\n"),
			d.stderr)
	}
	if v.LostWrites != 0 || v.DualPrimaryAcks != 0 || !v.Linearizable || v.AckedWrites == 0 || v.SharedOps == 0 ||
		len(v.Faults) == 0 {
		t.Errorf("the verdict is good, but contains: %s", stdout)
	}
	t.Logf("longest outage %.0f ms, wrong probe %.0f ms", v.LongestWithoutPrimaryMS, v.LongestWrongProbeMS)
	for fault := range strings.SplitSeq(required, ",") {
		t.Run(fault, func(t *testing.T) {
			if slices.Contains(v.LeftOut, fault) {
				t.Skip("this machine does not allow the fault")
			}
			if v.Faults[torture.Fault(fault)] == 0 {
				t.Errorf("it has not happened:\n%s", strings.Join(v.Script, "\n"))
			}
		})
	}
	d.nothingLeft(t, true)
	d.noDirLeft(t)
}

// Ctrl-C ends the faults. There is a verdict for the time until then, and a report. No process
// and no directory is left.
func TestTortureInterrupted(t *testing.T) {
	report := filepath.Join(t.TempDir(), "report.html")
	d := startIn(t, t.TempDir(), "torture", "--minutes", "30", "--report", report, "--faults", "kill,pause")
	d.readTo(t, "recovered after") // the first step is done
	if err := syscall.Kill(-d.cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	rest, code := d.wait(t)
	if code != 0 || !strings.Contains(rest, "acknowledged by two primaries at once") || d.stderr.Len() > 0 {
		t.Errorf("status %d, standard error %q\n%s", code, d.stderr, rest)
	}
	if page, err := os.ReadFile(report); err != nil || !strings.Contains(string(page), "It kept its promises") {
		t.Errorf("the report: %v\n%.200s", err, page)
	}
	d.nothingLeft(t, true)
	d.noDirLeft(t)
}

// After a SIGKILL of the torture, no process is left. The next run removes the files it
// left.
func TestTortureKilled(t *testing.T) {
	slow(t)
	temp := t.TempDir()
	d := startIn(t, temp, "torture", "--minutes", "30", "--busy", "1", "--faults", "pause")
	d.readTo(t, "recovered after")
	if err := d.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	d.wait(t)
	d.nothingLeft(t, false)
	if entries, err := os.ReadDir(temp); err != nil || len(entries) != 1 {
		t.Fatalf("expected one directory to be left: %v, %v", entries, err)
	}
	next := startIn(t, temp, "torture", "--steps", "1", "--faults", "calm")
	rest, code := next.wait(t)
	if code != 0 {
		t.Errorf("status %d: %s\n%s", code, next.stderr, rest)
	}
	next.nothingLeft(t, true)
	next.noDirLeft(t)
}

func TestTortureUsage(t *testing.T) {
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "mine"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"--nodes", "2"}, 2, "2 nodes: want 3 to"},
		{[]string{"--nodes", "0"}, 2, "0 nodes"},
		{[]string{"--minutes", "0"}, 2, "--minutes 0"},
		{[]string{"--minutes", "NaN"}, 2, "--minutes NaN"},
		{[]string{"--faults", "kill,earthquake"}, 2, `unknown fault "earthquake"`},
		{[]string{"--require", "earthquake"}, 2, `unknown fault "earthquake"`},
		{[]string{"--faults", "kill", "--require", "pause"}, 2, `"pause" is not among`},
		{[]string{"--target", "leader"}, 2, `target "leader"`},
		{[]string{"--layout", "moon"}, 2, `unknown layout "moon"`},
		{[]string{"--busy", "-1"}, 2, "busy"},
		{[]string{"--nonsense"}, 2, "nonsense"},
		{[]string{"more"}, 2, "more"},
		{[]string{"-o", "yaml"}, 2, "want json"},
		{[]string{"--keep", full}, 1, "directory is not empty"},
		{[]string{"--help"}, 0, ""},
	} {
		r := run(t, os.Environ(), append([]string{"torture"}, tt.args...)...)
		if r.code != tt.code || !strings.Contains(r.stderr, tt.says) ||
			(tt.code != 0) != strings.HasPrefix(r.stderr, "aiondb-ha: torture: ") {
			t.Errorf("torture %v: status %d, want %d; standard error %q", tt.args, r.code, tt.code, r.stderr)
		}
	}
	if entries, _ := os.ReadDir(full); len(entries) != 1 {
		t.Errorf("the directory of somebody else was changed: %v", entries)
	}
}
