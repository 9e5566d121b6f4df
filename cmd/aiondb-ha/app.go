package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// The exit codes.
const (
	exitDone   = 0
	exitFailed = 1
	exitUsage  = 2
	// exitDismissed means that this node was removed from its cluster or replaced. The systemd unit does not start it
	// again.
	exitDismissed = 3
)

// app is one run of the program, with its environment, input and output.
type app struct {
	ctx            context.Context
	stdin          io.Reader
	stdout, stderr io.Writer
	environ        []string // in the form of os.Environ

	configDir        string // of this machine's service; "": commands do not look for one
	onlyOwnAuthority bool   // see withMachineCredentials
}

func (a *app) getenv(name string) string { return engines.Getenv(a.environ, name) }

// style returns the colours for stdout.
func (a *app) style() term.Style { return term.For(a.stdout, a.getenv) }

// The groups of commands in the overview.
const (
	groupTry     = "Try it:"
	groupNode    = "Run a node:"
	groupCluster = "Inspect and control a cluster:"
	groupState   = "Read and write cluster metadata:"
	groupOther   = "Other:"
)

func init() { cobra.EnableCommandSorting = false } // help shows commands in the order below

// root returns all commands.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "aiondb-ha",
		Short: "Decides which database node is primary, and makes sure that there is only one.",
		Args:  a.unknownCommand,
		RunE: func(c *cobra.Command, _ []string) error {
			if v, _ := c.Flags().GetBool("version"); v {
				return runVersion(a, &input{})
			}
			if c.Flags().NFlag() > 0 {
				return misused("a command is missing")
			}
			a.overview(a.stderr, c)
			return errUsageShown
		},
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.Flags().Bool("version", false, "print the version")
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{groupTry, a.demoCommands()},
		{groupNode, a.nodeCommands()},
		{groupCluster, a.clusterCommands()},
		{groupState, a.stateCommands()},
		{groupOther, a.otherCommands()},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, c := range group.commands {
			c.GroupID = group.title
			root.AddCommand(c)
		}
	}
	root.SetHelpCommand(a.helpCommand())
	root.SetHelpFunc(func(c *cobra.Command, _ []string) { a.help(a.stdout, c) })
	root.SetFlagErrorFunc(flagError)
	eachCommand(root, allowJSONBefore)
	return root
}

func eachCommand(c *cobra.Command, visit func(*cobra.Command)) {
	visit(c)
	for _, child := range c.Commands() {
		eachCommand(child, visit)
	}
}

// allowJSONBefore allows --json before a subcommand, as in "--json kv list". Without the
// flag, cobra would take the subcommand for its value.
func allowJSONBefore(c *cobra.Command) {
	if c.HasSubCommands() && c.Flags().Lookup("json") == nil {
		c.Flags().Bool("json", false, "")
		c.Flags().Lookup("json").Hidden = true
	}
}

// run runs one command line and returns the exit code.
func (a *app) run(args []string) int {
	root := a.root()
	root.SetArgs(joinBooleans(args))
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	c, err := root.ExecuteContextC(a.ctx)
	code := a.report(c, err)
	if failedCheck(c.CommandPath(), args, err) {
		return int(checkUnknown)
	}
	return code
}

// usageError is a mistake of the user: exit code 2.
type usageError struct {
	reason string
	about  *cobra.Command // if it is not the command that was run
}

func (e *usageError) Error() string { return e.reason }

func misused(format string, args ...any) error {
	return &usageError{reason: fmt.Sprintf(format, args...)}
}

// errUsageShown is a usageError without a message, because the usage was already printed.
var errUsageShown error = &usageError{}

// exitCode is the exit code of a process that did the work and reported its
// errors.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// report writes the error of c, if any, and returns the exit code.
func (a *app) report(c *cobra.Command, err error) int {
	if err == nil {
		return exitDone
	}
	if code := exitCode(0); errors.As(err, &code) {
		return int(code)
	}
	var usage *usageError
	if !errors.As(err, &usage) {
		for line := range strings.SplitSeq(strings.TrimSpace(explain(err).Error()), "\n") {
			fmt.Fprintln(daemon.LogTo(a.stderr, a.getenv), "aiondb-ha: "+term.SafeLines(line))
		}
		if hint := a.machineHint(err); hint != "" {
			fmt.Fprintln(a.stderr, "aiondb-ha: "+hint)
		}
		if daemon.Dismissed(err) {
			return exitDismissed
		}
		return exitFailed
	}
	if usage.about != nil {
		c = usage.about
	}
	if usage.reason != "" {
		name := strings.TrimPrefix(c.CommandPath(), "aiondb-ha")
		prefix := "aiondb-ha: "
		if name != "" {
			prefix += strings.TrimSpace(name) + ": "
		}
		reason := term.Safe(strings.ReplaceAll(usage.reason, "\n", "; ")) // it may repeat an argument
		fmt.Fprintf(a.stderr, "%s%s (aiondb-ha help%s)\n", prefix, reason, name)
	}
	return exitUsage
}

// input is the parsed command line without the flags of a single command.
type input struct {
	args    []string // positional
	json    bool
	node    nodeFlags
	timeout timeoutFlag

	// What the command has used, for engineOf:
	asked *api.Client
	dir   string
}

// optional returns the argument of a command that has at most one, or "".
func (in *input) optional() string { return cmp.Or(in.args...) }

// runner executes a command.
type runner func(a *app, in *input) error

// setup registers the flags of a command and returns its runner.
type setup func(*pflag.FlagSet) runner

// simple is the setup of a command without flags of its own.
func simple(run runner) setup { return func(*pflag.FlagSet) runner { return run } }

// command adds flags, argument checks and completion to c. c.Use names the positional
// arguments.
func (a *app) command(c *cobra.Command, s setup) *cobra.Command {
	a.complete(c, a.prepare(c, s))
	return c
}

// data is like command, for a command that prints data.
func (a *app) data(c *cobra.Command, s setup) *cobra.Command {
	in := a.prepare(c, s)
	in.dataFlags(c.Flags())
	a.complete(c, in)
	return c
}

// remote is like data, for a command that sends requests to a node.
func (a *app) remote(c *cobra.Command, s setup) *cobra.Command {
	in := a.prepare(c, s)
	in.dataFlags(c.Flags())
	in.nodeFlags(c.Flags())
	a.complete(c, in)
	return c
}

// prepare makes c check its arguments and run.
func (a *app) prepare(c *cobra.Command, s setup) *input {
	in := &input{}
	run := s(c.Flags())
	c.Flags().SortFlags = false
	c.Args = wants(c.Use)
	c.RunE = func(_ *cobra.Command, args []string) error {
		in.args = args
		return run(a, in)
	}
	return in
}

// dataFlags adds --json and its synonym.
func (in *input) dataFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&in.json, "json", false, "print JSON")
	fs.FuncP("output", "o", "`FORMAT` to print: json", func(text string) error {
		if in.json = strings.EqualFold(text, "json"); !in.json {
			return errors.New("want json")
		}
		return nil
	})
}

// group returns a command that only has subcommands.
func (a *app) group(name, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: name, Short: short, Args: a.unknownCommand, RunE: func(c *cobra.Command, _ []string) error {
		return misused("want one of: %s", strings.Join(names(c), ", "))
	}}
	c.AddCommand(commands...)
	return c
}

// groupLike returns a command with subcommands that, without one, does the same
// as list.
func (a *app) groupLike(name, short string, list func(use string) *cobra.Command,
	commands ...*cobra.Command) *cobra.Command {
	c := list(name)
	c.Short, c.Long, c.Example, c.Args = short, "", "", a.unknownCommand
	c.AddCommand(commands...)
	return c
}

func names(c *cobra.Command) (list []string) {
	for _, child := range c.Commands() {
		if !child.Hidden {
			list = append(list, child.Name())
		}
	}
	return list
}

// unknownCommand rejects an argument that is not one of the subcommands.
func (a *app) unknownCommand(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q", args[0])
	if n := settings.Nearest(args[0], names(c)); n != "" {
		text += fmt.Sprintf(": did you mean %q?", n)
	}
	return &usageError{reason: text, about: c}
}

// wants returns a check for the positional arguments in a usage line. Those in brackets
// are optional.
func wants(use string) cobra.PositionalArgs {
	_, line, _ := strings.Cut(use, " ")
	all := strings.Fields(line)
	required := len(slices.DeleteFunc(slices.Clone(all), func(w string) bool { return strings.HasPrefix(w, "[") }))
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) > len(all) && len(all) == 0:
			return misused("unexpected argument %q", args[0])
		case len(args) > len(all) || len(args) < required:
			return misused("want %s", line)
		}
		return nil
	}
}

// flagError returns a usageError for an error of package pflag.
func flagError(c *cobra.Command, err error) error {
	var (
		unknown *pflag.NotExistError
		missing *pflag.ValueRequiredError
		invalid *pflag.InvalidValueError
	)
	switch {
	case errors.As(err, &unknown):
		name := unknown.GetSpecifiedName()
		if unknown.GetSpecifiedShortnames() != "" {
			return misused("unknown flag -%s", term.Safe(name))
		}
		var known []string
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				known = append(known, "--"+f.Name)
			}
		})
		if n := settings.Nearest("--"+name, known); n != "" {
			return misused("unknown flag --%s: did you mean %s?", term.Safe(name), n)
		}
		return misused("unknown flag --%s", term.Safe(name))
	case errors.As(err, &missing):
		return misused("%s needs a value", flagName(missing.GetFlag()))
	case errors.As(err, &invalid):
		why := invalid.Unwrap()
		if errors.Unwrap(why) != nil { // strconv repeats the value in its errors
			why = errors.Unwrap(why)
		}
		return misused("%s %q: %v", flagName(invalid.GetFlag()), invalid.GetValue(), why)
	}
	return misused("%v", err)
}

func flagName(f *pflag.Flag) string {
	if f.Name == "output" && f.Shorthand != "" {
		return "-" + f.Shorthand
	}
	return "--" + f.Name
}

// isSwitch reports whether arg is a flag of serve with an optional value.
func isSwitch(arg string) bool {
	return slices.ContainsFunc(settings.Options(), func(o settings.Option) bool {
		return o.IsSwitch() && arg == "--"+o.Name
	})
}

// joinBooleans turns "--witness true" into "--witness=true". Package pflag uses the next
// argument only for flags that require a value.
func joinBooleans(args []string) []string {
	if len(args) == 0 || args[0] != "serve" {
		return args
	}
	var joined []string
	for i := 0; i < len(args); i++ {
		if isSwitch(args[i]) && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
			joined = append(joined, args[i]+"="+args[i+1])
			i++
			continue
		}
		joined = append(joined, args[i])
	}
	return joined
}
