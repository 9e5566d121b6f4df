package sim

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/replay"
)

var replays = flag.Int("sim.replays", 2, "how many seeds TestSeedsReplay runs, from -sim.seed on")

func needsReplay(t *testing.T) {
	t.Helper()
	if !replay.Exact {
		t.Skip("seeds replay only under tools/replay, with a Go that its overlay fits")
	}
}

// Two runs of a seed have the same messages, log lines and events, at the same times. Compare the logged hashes to
// see that for several processes.
func TestSeedsReplay(t *testing.T) {
	needsReplay(t)
	hash := func(seed uint64) string {
		h := sha256.New()
		r := Run(t, scriptOf(seed), Options{Trace: h})
		return fmt.Sprintf("%.8x, %d writes", h.Sum(nil), r.Acks)
	}
	for i := range uint64(*replays) {
		seed := *firstSeed + i
		first, second := hash(seed), hash(seed)
		if t.Logf("seed %d: %s", seed, first); first != second {
			t.Errorf("seed %d: the second run has %s", seed, second)
		}
	}
}

// The printed command repeats a planted violation in another process, with or without the lines of the logs.
func TestCommandRepeatsAViolation(t *testing.T) {
	needsReplay(t)
	m := mutantOf(t, "the guard is asked before every acknowledgement")
	s, err := ParseScript(m.script)
	if err != nil {
		t.Fatal(err)
	}
	r := Run(t, s, m.options())
	for ; m.seen(r) == ""; r = Run(t, s, m.options()) {
		if s.Seed++; s.Seed > scriptTries {
			t.Fatal("the script shows nothing")
		}
	}
	// This binary is the one that tools/replay would build.
	command := strings.Replace(r.Command, "tools/replay ./internal/lab/sim -v -run", quoted(os.Args[0])+" -test.run", 1)
	unindented := strings.NewReplacer(" ", "")
	for i := range 10 {
		out, err := exec.Command("sh", "-c", fmt.Sprintf("%s -sim.verbose=%v", command, i == 0)).CombinedOutput()
		if err == nil || !strings.Contains(unindented.Replace(string(out)), unindented.Replace(r.String())) {
			t.Fatalf("run %d of %s: %v\n%s\nwant:\n%v", i+1, command, err, out[max(0, len(out)-4096):], r)
		}
	}
}
