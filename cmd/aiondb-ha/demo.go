package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

func (a *app) demoCommands() []*cobra.Command {
	return []*cobra.Command{
		a.data(&cobra.Command{
			Use: "demo", Short: "start three nodes on this machine, kill the primary, and watch",
			Long: "The nodes are real processes. The demo kills the primary with SIGKILL, and shows that another\n" +
				"node takes over and that no acknowledged write is lost. On a terminal the cluster then keeps\n" +
				"running until Ctrl-C, so that you can try to break it.\n\n" + layoutHelp(),
			Example: "aiondb-ha demo\naiondb-ha demo --engine postgres\naiondb-ha demo --layout regions\n" +
				"aiondb-ha demo --once --json | tail -1 | jq .lost_writes",
		}, setupDemo),
		a.data(&cobra.Command{
			Use: "torture", Short: "run nodes on this machine under every kind of fault, and judge the result",
			Long: fmt.Sprintf(
				"The clients' own records decide whether the cluster kept its promises: no acknowledged write lost,\n"+
					"never two primaries at once, every history linearizable, and a primary within %v whenever a\n"+
					"quorum is connected.\n"+
					"\n"+
					"On Linux, as root or with user namespaces, networks are cut and a disk is filled too. Ctrl-C ends\n"+
					"the faults, and the result covers the time until then.\n"+
					"\n"+
					"Faults: %s.\n"+
					"\n"+
					"%s\n"+
					"The default bounds grow by %d times the longest round trip of the layout.",
				localcluster.MaxWithoutPrimary,
				wrap(strings.Join(torture.FaultNames(), ", "), 90),
				layoutHelp(), torture.BoundRoundTrips,
			),
			Example: "aiondb-ha torture --minutes 10 --report run.html\naiondb-ha torture --seed 7 --faults kill,pause",
		}, setupTorture),
	}
}

// wrap breaks text into lines of at most width characters, if its words allow.
func wrap(text string, width int) string {
	var b strings.Builder
	column := 0
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
		case column+1+len(word) > width:
			b.WriteByte('\n')
			column = 0
		default:
			b.WriteByte(' ')
			column++
		}
		b.WriteString(word)
		column += len(word)
	}
	return b.String()
}

// narration returns the output for people. With --json that is not standard output, which
// contains only the verdict.
func (a *app) narration(in *input) io.Writer {
	switch {
	case !in.json:
		return a.stdout
	case term.IsTerminal(a.stderr):
		return a.stderr
	}
	return nil
}

// verdict prints the result of a local cluster as one line of JSON, and returns
// err, in one line.
func (a *app) verdict(in *input, verdict any, err error) error {
	if in.json {
		if encodeErr := json.NewEncoder(a.stdout).Encode(verdict); encodeErr != nil {
			err = errors.Join(err, encodeErr)
		}
	}
	if err != nil {
		err = errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return err
}

// profileFlag adds the flag for the profile of the nodes.
func profileFlag(fs *pflag.FlagSet) *string {
	return fs.String("profile", "", "run the nodes with the profile `NAME`: default, fast or calm")
}

// profileEnv returns the environment that gives nodes the times of a profile; "" means their
// default.
func profileEnv(profile string) ([]string, error) {
	if profile == "" {
		return nil, nil
	}
	interval, timeout, election, known := ha.Profile(strings.ToLower(profile)).Times()
	if !known {
		return nil, misused("--profile %s: choose one of %q", profile, ha.Profiles())
	}
	return []string{
		fmt.Sprintf("AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=%d", interval.Milliseconds()),
		fmt.Sprintf("AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=%d", timeout.Milliseconds()),
		fmt.Sprintf("AIONDB_HA_ELECTION_TIMEOUT_MS=%d", election.Milliseconds()),
	}, nil
}

// layoutFlag adds the flag for the distances between the nodes.
func layoutFlag(fs *pflag.FlagSet) *string {
	return fs.String("layout", "", "place the nodes as in the layout `NAME`, from the list above")
}

// layoutHelp describes the values of layoutFlag.
func layoutHelp() string {
	text := "Layouts, with round trips. Distance needs Linux, and root or user namespaces:"
	for _, l := range layout.All() {
		text += fmt.Sprintf("\n  %-8s %s", l.Name, l.Description)
	}
	return text
}

// namedLayout checks the value of layoutFlag; "" means loopback.
func namedLayout(name string) (layout.Layout, error) {
	if name == "" {
		return layout.Layout{}, nil
	}
	l, err := layout.Named(name)
	if err != nil {
		return l, misused("%v", err)
	}
	return l, nil
}

// engineFlag adds the flags for the database of the nodes.
func engineFlag(fs *pflag.FlagSet) *string {
	fs.Func("aiondb-bin", "`PROGRAM` of AionDB's server (default: AIONDB_BIN, or aiondb on the PATH)",
		func(path string) error { return os.Setenv(settings.EnvPrefix+"AIONDB_BIN", path) })
	return fs.String("engine", string(settings.EngineDemo), "database `NAME`: "+engines.Names())
}

// installedEngine checks the value of engineFlag.
func installedEngine(name string) (engines.Engine, error) {
	engine, err := engines.Named(settings.ParseEngine(name))
	if err != nil {
		return engine, misused("%v", err)
	}
	if err := engine.Installed(); err != nil {
		return engine, fmt.Errorf("--engine %s: %w", name, err)
	}
	return engine, nil
}

func setupDemo(fs *pflag.FlagSet) runner {
	nodes := fs.Int("nodes", localcluster.DefaultNodes,
		fmt.Sprintf("number `N` of nodes, %d to %d", torture.MinNodes, localcluster.MaxNodes))
	once := fs.Bool("once", false, "stop after the last step; implied by --json")
	play := fs.Bool("play", false, "keep running after the last step, also without a terminal")
	keep := fs.String("keep", "", "keep data and logs in `DIR`, which must be new or empty")
	engine := engineFlag(fs)
	profile := profileFlag(fs)
	layoutName := layoutFlag(fs)
	return func(a *app, in *input) error {
		chosen, err := installedEngine(*engine)
		if err != nil {
			return err
		}
		env, err := profileEnv(*profile)
		if err != nil {
			return err
		}
		placed, err := namedLayout(*layoutName)
		if err != nil {
			return err
		}
		cfg := torture.DemoConfig{
			Cluster: localcluster.Config{Nodes: *nodes, Dir: *keep, Env: env,
				Engine: chosen, Layout: placed},
			Program: os.Args[0],
			Version: version,
			Play:    !*once && !in.json && (*play || term.IsTerminal(a.stdout)),
			Keys:    a.stdin,
		}
		cfg.Out = a.narration(in)
		cfg.Style, cfg.Live = term.For(cfg.Out, a.getenv), term.IsTerminal(cfg.Out)
		if *nodes < 1 { // 0 would mean the default
			return misused("%d nodes: want %d to %d", *nodes, torture.MinNodes, localcluster.MaxNodes)
		}
		if err := cfg.Validate(); err != nil {
			return misused("%v", err)
		}
		if done, err := isolated("demo", func(signals <-chan os.Signal) (int, string, bool) {
			return torture.IsolateDemo(signals, cfg)
		}); done {
			return err
		}
		ctx, stop := untilEnded(a.ctx)
		defer stop()
		verdict, err := torture.Demo(ctx, cfg)
		if err != nil && verdict.Dir != "" && *keep == "" {
			err = fmt.Errorf("%w: data and logs are in %s", err, verdict.Dir)
		}
		if err := a.verdict(in, verdict, err); err != nil {
			return fmt.Errorf("demo: %w", err)
		}
		if !in.json && *keep != "" {
			fmt.Fprintf(a.stdout, "  data and logs are in %s\n", verdict.Dir)
		}
		return nil
	}
}
