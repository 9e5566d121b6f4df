package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/install"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

func (a *app) setupCommand() *cobra.Command {
	const safe = "It checks first, replaces no data, and can be repeated."
	return a.group("setup", "make this machine a node or a proxy, without an editor",
		a.command(&cobra.Command{Use: "init HOST,...", Short: "bootstrap a cluster on the first of its machines",
			Long: "List all machines, this one included, each with :PORT unless its HA port is 7600. The command writes the\n" +
				"settings and the secrets, starts the service, and writes node.invitation and proxy.invitation into the\n" +
				"current directory. " + safe,
			Example: "sudo aiondb-ha setup init 10.0.0.1,10.0.0.2,10.0.0.3 --engine postgres\n" +
				"sudo aiondb-ha setup init db1,db2,db3 --engine postgres --adopt /var/lib/postgresql/15/main\n" +
				"sudo aiondb-ha setup init db1,db2,db3 --engine postgres --restore /mnt/backup"}, withDryRun(setupInit)),
		a.command(&cobra.Command{Use: "join FILE", Short: "make this machine a node, with an invitation",
			Long: "FILE is node.invitation, or - for standard input. A machine that is not in the first list is added to the\n" +
				"running cluster. " + safe + "\n\nA new voter ends the sessions of clients that do not use the proxy.",
			Example: "sudo aiondb-ha setup join node.invitation"}, withDryRun(setupJoin)),
		a.command(&cobra.Command{Use: "proxy FILE", Short: "start the proxy on an application's machine, with an invitation",
			Long:    "FILE is proxy.invitation, or - for standard input. " + safe,
			Example: "sudo aiondb-ha setup proxy proxy.invitation"}, setupSetupProxy),
		a.command(&cobra.Command{Use: "backup REPOSITORY", Short: "set up nightly backups of PostgreSQL with pgBackRest",
			Long: "REPOSITORY is a directory that all machines share, or s3://BUCKET/PATH. Run this on each data node,\n" +
				"one after the other. For a directory it restarts the node. On the last one it switches the WAL archive on,\n" +
				"and restarts the servers. " + safe + endsSessions,
			Example: "sudo aiondb-ha setup backup /mnt/backup"}, withDryRun(setupSetupBackup)),
		a.command(&cobra.Command{Use: "invite node|proxy", Short: "write a new invitation, on the machine of any node",
			Long:    "The file in the current directory has the present nodes and the present secret.",
			Example: "sudo aiondb-ha setup invite node", ValidArgs: []string{"node", "proxy"}}, setupInvite))
}

// machineFlags adds the flags that choose where a set-up writes, and returns a function that returns that machine.
func machineFlags(fs *pflag.FlagSet, starts bool) func(*app) (*install.Machine, error) {
	dir := fs.String("dir", "", "keep settings and data in `DIR`, without a service (default: as the package has them)")
	noStart := new(bool)
	if starts {
		noStart = fs.Bool("no-start", false, "only write the files, also if no other node runs yet")
	}
	return func(a *app) (m *install.Machine, err error) {
		if *dir != "" {
			m, err = install.In(a.path(*dir), a.getenv)
		} else {
			m, err = install.Packaged(a.getenv)
		}
		if err != nil {
			return nil, err
		}
		if m.Offline = *noStart; m.Offline {
			m.Systemctl = nil
		}
		m.DryRun, m.Out, m.Warn = a.dryRun(), a.stdout, func(text string) { a.warn([]string{text}) }
		return m, nil
	}
}

// optionFlags adds some of the flags of serve, and returns the map that gets the values that are given.
func optionFlags(fs *pflag.FlagSet, names []string) map[string]string {
	given := map[string]string{}
	for _, o := range settings.Options() {
		if !slices.Contains(names, o.Name) {
			continue
		}
		set := func(text string) error { given[o.Name] = text; return nil }
		if o.IsSwitch() {
			fs.BoolFunc(o.Name, o.Help, set)
		} else {
			fs.Func(o.Name, "`"+o.Value+"`: "+o.Help, set)
		}
	}
	return given
}

func ownFlags(fs *pflag.FlagSet) *install.Own {
	own := &install.Own{}
	fs.StringVar(&own.Address, "address", "", "`HOST[:PORT]` at which the other nodes reach this one (default: found out)")
	own.Settings = optionFlags(fs, install.OwnOptions)
	return own
}

func setupInit(fs *pflag.FlagSet) runner {
	var f install.Founding
	engine := fs.String("engine", "", "`NAME` of the database: "+engines.Names())
	port := fs.Uint16("data-port", 0, "`PORT` of the database on all nodes (default: HA port + 200)")
	fs.BoolVar(&f.Unencrypted, "unencrypted-storage", false, "let AionDB keep its files on disks without dm-crypt")
	f.Shared = optionFlags(fs, install.SharedOptions)
	source, own, machine := sourceFlags(fs), ownFlags(fs), machineFlags(fs, true)
	return func(a *app, in *input) error {
		f.Nodes, f.Engine, f.DataPort = textinput.List(in.args[0]), settings.ParseEngine(*engine), int(*port)
		if _, err := engines.Named(f.Engine); err != nil || *engine == "" {
			return misused("want --engine with %s", engines.Names())
		}
		if len(f.Nodes) == 0 || f.Unencrypted && f.Engine != settings.EngineAionDB {
			return misused("want at least one HOST, and --unencrypted-storage only with --engine aiondb")
		}
		var err error
		if f.Source, err = source(a, f.Engine); err != nil {
			return err
		}
		m, err := machine(a)
		if err != nil {
			return err
		}
		return explained(m.Init(a.ctx, f, *own))
	}
}

func setupJoin(fs *pflag.FlagSet) runner {
	own := ownFlags(fs)
	fs.BoolVar(&own.Replica, "replica", false, "a node that is added to a running cluster gets no vote")
	yes, machine := riskFlag(fs), machineFlags(fs, true)
	return withInvitation(machine, func(a *app, m *install.Machine, inv install.Invitation) error {
		own.AcceptRisk = *yes
		return m.Join(a.ctx, inv, *own)
	})
}

func setupSetupProxy(fs *pflag.FlagSet) runner {
	listen := fs.String("listen", "", "`HOST:PORT` on loopback for the application (default: "+install.DefaultListen+")")
	return withInvitation(machineFlags(fs, true), func(a *app, m *install.Machine, inv install.Invitation) error {
		return m.Proxy(a.ctx, inv, *listen)
	})
}

func setupInvite(fs *pflag.FlagSet) runner {
	machine := machineFlags(fs, false)
	return func(a *app, in *input) error {
		kind := install.Kind(in.args[0])
		if kind != install.ForNode && kind != install.ForProxy {
			return misused("want node or proxy")
		}
		m, err := machine(a)
		if err != nil {
			return err
		}
		return explained(m.Invite(a.ctx, kind))
	}
}

// withInvitation reads the invitation that the first argument names for run.
func withInvitation(machine func(*app) (*install.Machine, error),
	run func(*app, *install.Machine, install.Invitation) error) runner {
	return func(a *app, in *input) error {
		m, err := machine(a)
		if err != nil {
			return err
		}
		var raw []byte
		name := a.path(in.args[0])
		if name == "-" {
			name = "standard input"
			raw, err = io.ReadAll(io.LimitReader(a.stdin, credentials.MaxFileLen))
		} else if _, err = os.Stat(name); err != nil && strings.HasSuffix(name, ".invitation") {
			return fmt.Errorf("%w: copy the file from the first machine", err)
		} else { // its error does not repeat an argument that may be the invitation itself
			raw, err = credentials.ReadPrivateFile(name)
		}
		if err != nil {
			return fmt.Errorf("the invitation: %w", err)
		}
		inv, err := install.Parse(raw)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return explained(run(a, m, inv))
	}
}

// explained returns an error that has its advice without its causes, so that explain does not replace the text.
func explained(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(err.Error())
}
