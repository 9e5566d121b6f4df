package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// stepEvery is the time between two lines about one step of an aiondb.Tool.
const stepEvery = 2 * time.Second

func (a *app) backupCommand() *cobra.Command {
	return a.data(&cobra.Command{
		Use: "backup [DIR] [COPY]", Short: "back up the database of a running node",
		Long: "PostgreSQL takes no arguments. Run the command on the primary's machine, after setup backup.\n" +
			"\n" +
			"AionDB takes both.\n" +
			"DIR is the data directory of any node with data, or that of a linked server. The node keeps running, and\n" +
			"nothing in DIR is locked or changed. Run the command as the node's user. DIR can also be a directory that\n" +
			"was set aside, such as aiondb.discarded-TIME.\n" +
			"\n" +
			"The new directory COPY has every write that was acknowledged before the command began. It gets its name\n" +
			"when a server has started from its files. To restore it, use setup init with --adopt COPY.\n" +
			"For the cluster's metadata, use snapshot save.",
		Example: "sudo aiondb-ha backup\naiondb-ha backup /var/lib/aiondb-ha /var/backups/aiondb/monday",
	}, setupBackup)
}

func setupBackup(fs *pflag.FlagSet) runner {
	flags := addToolFlags(fs)
	force := fs.Bool("force", false, "copy a node that is stopped or may lack acknowledged writes")
	salvage := fs.Bool("salvage", false, "if no server starts from the data, leave out the rows that it cannot read")
	withBackRest := setupPostgresBackup(fs)
	return func(a *app, in *input) error {
		given := func(names ...string) bool { return slices.ContainsFunc(names, fs.Changed) }
		if len(in.args) == 0 && !given("force", "salvage", "unchecked", "aiondb-bin") {
			return withBackRest(a, in)
		} else if len(in.args) < 2 || given("dir", "if-primary", "is-due") {
			return misused("want DIR COPY for AionDB, or neither for PostgreSQL, each with its own flags")
		}
		if in.dir = in.args[0]; a.engineOf(in) == engines.Postgres.Name {
			return errors.New("DIR and COPY are for AionDB, and the node has the engine postgres: run `aiondb-ha backup`")
		}
		dir, err := mirrorDir(in.args[0])
		if err = cmp.Or(err, checkRootOwns(in.args[1])); err != nil {
			return err
		}
		tool, err := flags.tool(a, *force)
		if err != nil {
			return err
		}
		tool.Salvage = *salvage
		r, err := tool.Backup(a.ctx, dir, in.args[1])
		switch {
		case err != nil && a.ctx.Err() != nil:
			return errors.New("interrupted: there is no backup")
		case errors.Is(err, aiondb.ErrNotCurrent):
			return fmt.Errorf("%w: use another node, or accept missing writes with --force", err)
		case errors.Is(err, aiondb.ErrCheckFailed):
			return fmt.Errorf("%w: there is no backup: see `aiondb-ha status`; --salvage leaves out unreadable rows, "+
				"and --unchecked keeps the files as they are", err)
		case err != nil:
			return err
		}
		notes := describeCheck(r.Checked)
		for row := range strings.Lines(r.LeftOut) {
			notes += "\nLEFT OUT: " + term.Safe(strings.TrimSuffix(row, "\n"))
		}
		return a.result(in, r, "%s is a backup with the data up to %s\n%s", term.Safe(r.To),
			describePosition(&r.Position), notes)
	}
}

func (a *app) doctorCommand() *cobra.Command {
	return a.data(&cobra.Command{
		Use: "doctor DIR", Short: "check the AionDB database of a node, or a backup",
		Long: "DIR is the data directory of a node, which may run, or that of a linked server. The command compares all\n" +
			"checksums, and starts a server from a temporary copy in DIR. Run it as the node's user.\n" +
			"\n" +
			"DIR can also be a backup. That check needs no node, names any file that is cut, missing or changed, and\n" +
			"puts its temporary copy beside DIR.\n" +
			"\n" +
			"Before you upgrade AionDB, run it with the new program.",
		Example: "aiondb-ha doctor /var/lib/aiondb-ha --aiondb-bin ./aiondb-new",
	}, forAionDB("use `aiondb-ha status`, and PostgreSQL's pg_amcheck", setupDoctor))
}

func setupDoctor(fs *pflag.FlagSet) runner {
	flags := addToolFlags(fs)
	return func(a *app, in *input) error {
		if isBackup(in.args[0]) {
			return doctorBackup(a, in, flags)
		}
		dir, err := mirrorDir(in.args[0])
		if err != nil {
			return err
		}
		tool, err := flags.tool(a, false)
		if err != nil {
			return err
		}
		started, err := tool.Check(a.ctx, dir)
		if err != nil {
			return err
		}
		return a.result(in, map[string]bool{"checked": started}, "the files in %s are as the cluster wrote them\n%s",
			term.Safe(dir), describeCheck(started))
	}
}

// isBackup reports whether a directory has the files of a standalone server, and is not the data directory of a node.
func isBackup(dir string) bool {
	owner, _ := aiondb.Owner(dir) // mirrorDir reports the error
	if _, err := os.Stat(filepath.Join(dir, engines.AionDB.Dir)); err == nil || !aiondb.HasDatabase(dir) {
		return false
	}
	// A linked server keeps its node in its own data directory.
	_, err := os.Stat(filepath.Join(dir, "aiondb-ha", engines.AionDB.Dir))
	return owner == "" || aiondb.IsBackup(dir) && err != nil
}

func doctorBackup(a *app, in *input, flags toolFlags) error {
	tool, err := flags.tool(a, false)
	if err == nil && tool.Bin != "" {
		err = daemon.CheckOwner(in.args[0])
	}
	if err != nil {
		return err
	}
	found, err := tool.CheckBackup(a.ctx, in.args[0])
	if err != nil {
		return err
	}
	verdict := "is complete: all files have their listed lengths and checksums"
	if found.Used {
		verdict = "is readable, but a server has written to it since: nothing shows whether it is still complete"
	} else if !found.Listed {
		verdict = "has no list of files, but its log segments have their lengths, and all records their checksums"
	}
	return a.result(in, found, "the backup %s %s\n%s", term.Safe(in.args[0]), verdict, describeCheck(found.Checked))
}

// mirrorDir is databaseDir, but also accepts the directory of the engine itself, such as one that was set aside.
func mirrorDir(dir string) (string, error) {
	if _, err := os.Stat(filepath.Join(dir, "files", "aiondb-ha.json")); err == nil {
		return dir, daemon.CheckOwner(dir)
	}
	return databaseDir(dir)
}

// databaseDir returns the directory of the engine aiondb for the data directory of a node or of a linked server. It
// refuses root for that of another user, whose data would run in a server of root.
func databaseDir(dataDir string) (string, error) {
	dir, err := aiondb.Owner(dataDir)
	dir = cmp.Or(dir, filepath.Join(dataDir, engines.AionDB.Dir))
	return dir, cmp.Or(err, daemon.CheckOwner(dir))
}

// toolFlags are the flags of the commands that check a database by a start.
type toolFlags struct {
	bin       *string
	unchecked *bool
}

func addToolFlags(fs *pflag.FlagSet) toolFlags {
	return toolFlags{
		fs.String("aiondb-bin", "", "the `PATH` of AionDB's server, for the check (default: aiondb on the PATH)"),
		fs.Bool("unchecked", false, "start no server from the data"),
	}
}

// named returns the program that the user has named, or "".
func (f toolFlags) named(a *app) string {
	return cmp.Or(*f.bin, a.getenv(settings.EnvPrefix+"AIONDB_BIN"))
}

// tool returns a Tool that reports its progress on stderr. After an error, that Tool has no program.
func (f toolFlags) tool(a *app, force bool) (t aiondb.Tool, err error) {
	var shown string
	var last time.Time
	t = aiondb.Tool{Environ: a.environ, Force: force, Progress: func(step string, done, total int64) {
		switch {
		case step == shown && time.Since(last) < stepEvery:
			return
		case total > 0:
			fmt.Fprintf(a.stderr, "%s: %s of %s MiB\n", step, megabytes(done), megabytes(total+1<<20-1))
		default:
			fmt.Fprintln(a.stderr, step)
		}
		shown, last = step, time.Now()
	}}
	if *f.unchecked {
		return t, nil
	}
	if t.Bin, err = aiondb.FindBin(f.named(a)); err != nil {
		return t, fmt.Errorf("%w, or do without the check with --unchecked", err)
	}
	return t, nil
}

func describeCheck(checked bool) string {
	if checked {
		return "checked: a server has started from these files"
	}
	return "NOT CHECKED: no server has started from these files"
}
