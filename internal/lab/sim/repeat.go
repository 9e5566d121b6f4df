package sim

import (
	"flag"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/replay"
)

// repeatRun returns the command that repeats a run. If a script cannot express the options, the command repeats the
// whole test.
func repeatRun(t *testing.T, s Script, o Options) string {
	env := "SIM_SCRIPT=" + quoted(s.String())
	if o.mutant != "" {
		env = "SIM_MUTANT=" + quoted(o.mutant) + " " + env
		o.mutant, o.broken = "", defects{}
	}
	o.Verbose, o.Trace, o.Limit = nil, nil, 0 // they do not change the run
	if !reflect.ValueOf(o).IsZero() {
		return repeatTest(t)
	}
	return env + " " + replayCommand("TestScript")
}

// repeatTest returns the command that repeats a test with the flags of this process, and then more flags.
func repeatTest(t *testing.T, more ...string) string {
	var flags []string
	flag.Visit(func(f *flag.Flag) {
		if strings.HasPrefix(f.Name, "sim.") {
			flags = append(flags, "-"+f.Name+"="+quoted(f.Value.String()))
		}
	})
	test, _, _ := strings.Cut(t.Name(), "/")
	return replayCommand(test, append(flags, more...)...)
}

func replayCommand(test string, flags ...string) string {
	words := append([]string{fmt.Sprintf("tools/replay ./internal/lab/sim -v -run '^%s$'", test)}, flags...)
	if !replay.Exact {
		words = append(words, "# this run was not under tools/replay, so the order of goroutines will differ")
	}
	return strings.Join(words, " ")
}

// quoted returns text as one word of a shell.
func quoted(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
