// Tour runs three processes of the Rust database under load, and kills and stops them. It
// prints the verdict of the clients' records as one line of JSON. Its exit status is 0 only
// if no acknowledged write was lost, no two primaries answered at once, and the failovers
// were fast enough.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/internal/term"
)

const (
	// medianKill is the longest permitted median of the time without an acknowledged write
	// after a kill of the primary. It is checked after measuredKills, and not in a short tour,
	// which also runs on busy machines.
	medianKill    = 350 * time.Millisecond
	measuredKills = 20
	// lead is how long the load runs before each fault.
	lead = 500 * time.Millisecond
	// timeout limits the whole tour.
	timeout = 20 * time.Minute
)

func main() {
	var cfg torture.Config
	flag.StringVar(&cfg.Database, "database", "", "the program of the database")
	flag.StringVar(&cfg.Binary, "tool", "", "the program aiondb-ha, which verifies the Raft logs")
	flag.StringVar(&cfg.Keep, "keep", "", "keep data, logs and records in this directory, which must be new or empty")
	library := flag.String("library", os.Getenv("AIONDB_HA_LIBRARY"), "path of libaiondb_ha.so")
	kills := flag.Int("kills", 20, "how often the primary is killed")
	stops := flag.Int("stops", 10, "how often the primary is stopped for 5 seconds")
	cuts := flag.Int("cuts", 3, "how often the primary is cut off from the other nodes")
	random := flag.Duration("random", 0, "inject random faults for this long instead")
	flag.Parse()

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	if code, killed, done := torture.Isolate(signals, engines.Demo); done { // so that it can cut the network
		if killed != "" {
			fmt.Fprintln(os.Stderr, "ended by a signal:", killed)
		}
		os.Exit(code)
	}
	signal.Stop(signals)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	cfg.Env = []string{"AIONDB_HA_LIBRARY=" + *library}
	cfg.Duration, cfg.Script = timeout, script(*kills, *stops, *cuts)
	if *random > 0 {
		cfg.Duration, cfg.Script = *random, nil
	}
	cfg.Out = os.Stderr
	cfg.Style, cfg.Live = term.For(cfg.Out, os.Getenv), term.IsTerminal(cfg.Out)
	verdict, err := torture.Run(ctx, cfg)
	took := verdict.Times[string(torture.FaultKill)].MedianMS
	if *kills >= measuredKills && *random == 0 && took > float64(medianKill.Milliseconds()) {
		err = errors.Join(err, fmt.Errorf("the median after a kill is %.0f ms, want at most %v", took, medianKill))
	}
	if verdict.OK = err == nil; err != nil {
		verdict.Reason = err.Error()
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdict); err != nil || !verdict.OK {
		os.Exit(1)
	}
}

// script returns the steps of the tour.
func script(kills, stops, cuts int) []torture.Step {
	var steps []torture.Step
	add := func(n int, s torture.Step) {
		for i := range n {
			s.Lead, s.Pick = lead, i
			steps = append(steps, s)
		}
	}
	add(kills, torture.Step{Fault: torture.FaultKill, Target: torture.OnPrimary, For: time.Second})
	add(stops, torture.Step{Fault: torture.FaultPause, Target: torture.OnPrimary, For: 5 * time.Second})
	add(cuts, torture.Step{Fault: torture.FaultIsolate, Target: torture.OnPrimary, For: time.Second})
	add(1, torture.Step{Fault: torture.FaultSwitchover, Target: torture.OnPrimary})
	add(1, torture.Step{Fault: torture.FaultKill, Target: torture.OnReplica, For: time.Second})
	add(1, torture.Step{Fault: torture.FaultRestart, Target: torture.OnAll})
	add(1, torture.Step{Fault: torture.FaultBlackout, Target: torture.OnAll, For: time.Second})
	return steps
}
