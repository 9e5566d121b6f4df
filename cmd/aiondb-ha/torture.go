package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/internal/term"
)

func setupTorture(fs *pflag.FlagSet) runner {
	var cfg torture.Config
	minutes := fs.Float64("minutes", 1, "duration in minutes `N`, which may be a fraction")
	fs.IntVar(&cfg.Nodes, "nodes", torture.MinNodes,
		fmt.Sprintf("number `N` of nodes, %d to %d", torture.MinNodes, torture.MaxNodes))
	fs.Uint64Var(&cfg.Seed, "seed", 0,
		"repeat the faults of the run with seed `N` (default: a new seed, which is printed)")
	faults := fs.String("faults", "", "only these faults, a comma-separated `LIST`")
	required := fs.String("require", "",
		"begin with the faults in `LIST`, however long that takes; they keep the primary away for more than --max-gap")
	target := fs.String("target", "", "`WHO` is hit by faults that could hit any node: primary or replica")
	fs.IntVar(&cfg.Steps, "steps", 0, "end after `N` faults at the latest")
	fs.DurationVar(&cfg.MaxGap, "max-gap", localcluster.MaxWithoutPrimary,
		"fail after more than `DURATION` without an acknowledged write while a quorum is connected")
	fs.DurationVar(&cfg.MaxWrongProbe, "max-wrong-probe", torture.MaxWrongProbe,
		"with PostgreSQL: fail if a probe contradicts its server for more than `DURATION`")
	fs.BoolVar(&cfg.Plain, "plain", false, "with PostgreSQL: draw no settings and workloads, and check no probes")
	fs.IntVar(&cfg.Busy, "busy", 0, "run `N` busy processes meanwhile; every third writes and syncs")
	fs.StringVar(&cfg.Report, "report", "", "write a report of the run to `FILE`, as HTML")
	fs.StringVar(&cfg.Keep, "keep", "", "keep data, logs and records in `DIR`, which must be new or empty")
	engine, profile, placed := engineFlag(fs), profileFlag(fs), layoutFlag(fs)
	return func(a *app, in *input) error {
		if !(*minutes > 0) || *minutes > torture.MaxDuration.Minutes() { // also NaN
			return misused("--minutes %v: want more than 0 and at most %v", *minutes, torture.MaxDuration.Minutes())
		}
		if cfg.Nodes < 1 { // 0 would mean the default
			return misused("%d nodes: want %d to %d", cfg.Nodes, torture.MinNodes, torture.MaxNodes)
		}
		cfg.Duration = time.Duration(*minutes * float64(time.Minute))
		cfg.Target, cfg.Version = torture.Target(*target), version
		cfg.Faults, cfg.Required = parseFaults(*faults), parseFaults(*required)
		var err error
		if cfg.Engine, err = installedEngine(*engine); err != nil {
			return err
		}
		if cfg.Env, err = profileEnv(*profile); err != nil {
			return err
		}
		if cfg.Layout, err = namedLayout(*placed); err != nil {
			return err
		}
		for name, bound := range map[string]*time.Duration{"max-gap": &cfg.MaxGap, "max-wrong-probe": &cfg.MaxWrongProbe} {
			if !fs.Changed(name) {
				*bound = 0 // the default grows with the layout
			}
		}
		cfg.Out = a.narration(in)
		cfg.Style, cfg.Live = term.For(cfg.Out, a.getenv), term.IsTerminal(cfg.Out)
		if err := cfg.Validate(); err != nil {
			return misused("%v", err)
		}
		return a.torture(in, cfg)
	}
}

// parseFaults splits a comma-separated list.
func parseFaults(list string) (faults []torture.Fault) {
	for name := range strings.SplitSeq(list, ",") {
		if name = strings.TrimSpace(name); name != "" {
			faults = append(faults, torture.Fault(name))
		}
	}
	return faults
}

// isolated calls isolate with the signals that end a local cluster. If that has run a copy of this program, done is
// true, and err is the result of the command.
func isolated(command string, isolate func(<-chan os.Signal) (int, string, bool)) (done bool, err error) {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, endingSignals...)
	defer signal.Stop(signals)
	code, killed, done := isolate(signals)
	if killed != "" {
		return done, fmt.Errorf("%s: ended by a signal: %s", command, killed)
	}
	return done, exitCode(code)
}

// torture runs cfg, if possible in namespaces of its own.
func (a *app) torture(in *input, cfg torture.Config) error {
	if done, err := isolated("torture", func(signals <-chan os.Signal) (int, string, bool) {
		return torture.Isolate(signals, cfg.Engine)
	}); done {
		return err
	}
	ctx, stop := untilEnded(a.ctx)
	defer stop()
	context.AfterFunc(ctx, stop) // the second signal ends the program at once, and the nodes with it
	verdict, err := torture.Run(ctx, cfg)
	if err := a.verdict(in, verdict, err); err != nil {
		return fmt.Errorf("torture: %w", err)
	}
	return nil
}
