package main

import (
	"errors"
	"flag"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

func (a *app) nodeCommands() []*cobra.Command {
	return []*cobra.Command{
		a.setupCommand(),
		a.command(&cobra.Command{
			Use: "serve", Short: "run a node",
			Long: "Settings come from flags, then from the environment, then from the config file. Logs go to standard\n" +
				"error. SIGTERM or Ctrl-C hands over to another node and ends the process; a second signal ends it at\n" +
				"once. The node uses new secrets, certificates and API tokens within seconds. SIGHUP makes it read\n" +
				"the config file too: it uses a new log level, and names the settings that need a restart.",
			Example: "aiondb-ha token -o secret\n" +
				"aiondb-ha serve --node-id 1 --cluster-nodes 10.0.0.1:7600,10.0.0.2:7600,10.0.0.3:7600 \\\n" +
				"    --auth-token-file secret --data-dir /var/lib/aiondb-ha\n" +
				"aiondb-ha serve --config /etc/aiondb-ha.json",
		}, setupServe),
		a.command(&cobra.Command{Use: torture.NodeCommand, Hidden: true,
			Short: "run a node whose database misbehaves on request"}, setupTortureNode),
		a.command(&cobra.Command{Use: torture.CrowdCommand, Hidden: true, Short: "run the strangers of a torture"},
			simple(func(a *app, _ *input) error { return torture.Crowd(a.stdin, a.stdout) })),
		a.proxyCommand(),
		a.tokenCommand(),
		a.certCommand(),
		a.recoverCommand(),
		a.backupCommand(),
		a.doctorCommand(),
		a.releaseCommand(),
		a.postgresCommand(),
		a.logCommand(),
	}
}

// settingFlag is the flag of a setting, with its placeholder in the help.
type settingFlag struct {
	pflag.Value
	placeholder string
}

// Type implements pflag.Value.
func (f settingFlag) Type() string { return f.placeholder }

// setupTortureNode runs a node that has all its settings from the environment.
func setupTortureNode(*pflag.FlagSet) runner {
	return func(a *app, _ *input) error {
		return a.serveWith(settings.Register(flag.NewFlagSet("", flag.ContinueOnError)), torture.Ailments)
	}
}

func setupServe(fs *pflag.FlagSet) runner {
	registered := flag.NewFlagSet("", flag.ContinueOnError)
	flags := settings.Register(registered)
	for _, o := range append(settings.Options(), settings.Config()) {
		if o.Default != "" {
			o.Help += " (default: " + o.Default + ")"
		}
		f := pflag.PFlagFromGoFlag(registered.Lookup(o.Name))
		f.Usage, f.Value, f.Hidden = o.Help, settingFlag{f.Value, o.Value}, o.Secret
		fs.AddFlag(f)
	}
	check := fs.Bool("check", false, "validate the settings and print how they are read, without starting")
	asJSON := fs.Bool("json", false, "with --check: print JSON")
	return func(a *app, _ *input) error {
		if *check {
			return a.checkSettings(flags, *asJSON)
		}
		if *asJSON {
			return misused("--json needs --check; for the log, use --log-format json")
		}
		return a.serveWith(flags, nil)
	}
}

// loadSettings returns the settings of a node that is switched on.
func (a *app) loadSettings(flags *settings.Flags) (s settings.Settings, err error) {
	if err := flags.Err(); err != nil {
		return s, misused("%v", err)
	}
	if s, err = settings.Load(flags, a.environ); err != nil {
		a.warn(s.Warnings) // a misspelt variable may be the cause
	} else if !s.Enabled {
		err = errors.New("this node is switched off: set AIONDB_HA_ENABLED to true to serve")
	}
	return s, err
}

func (a *app) serveWith(flags *settings.Flags, adapt func(engines.Engine) engines.Engine) error {
	s, err := a.loadSettings(flags)
	if err != nil {
		return err
	}
	return daemon.Process{Stdin: a.stdin, Stdout: a.stdout, Stderr: a.stderr, Environ: a.environ,
		Version: readVersion().Version, Program: daemon.OwnProgram(), Adapt: adapt}.Serve(a.ctx, s, flags)
}
