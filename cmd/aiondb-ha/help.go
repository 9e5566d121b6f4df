package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// helpCommand explains a command, or all of them.
func (a *app) helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND...]",
		Short: "explain a command",
		Args:  cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, args []string) error {
			found, rest, err := c.Root().Find(args)
			if err == nil && found.HasSubCommands() {
				err = a.unknownCommand(found, rest)
			}
			if err != nil {
				return err
			}
			a.help(a.stdout, found)
			return nil
		},
		ValidArgsFunction: func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			found, _, _ := c.Root().Find(args)
			return names(found), cobra.ShellCompDirectiveNoFileComp
		},
	}
}

// help explains one command.
func (a *app) help(w io.Writer, c *cobra.Command) {
	if !c.HasParent() {
		a.overview(w, c)
		return
	}
	s := term.For(w, a.getenv)
	fmt.Fprintf(w, "%s.\n\n%s\n  %s\n", capital(c.Short), s.Bold("Usage:"), usageLine(c))
	if c.Long != "" {
		fmt.Fprintf(w, "\n%s\n", c.Long)
	}
	if c.HasSubCommands() {
		fmt.Fprintf(w, "\n%s\n", s.Bold("Commands:"))
		writeCommands(w, s, c.Commands())
	}
	if c.Example != "" {
		fmt.Fprintf(w, "\n%s\n  %s\n", s.Bold("Examples:"), strings.ReplaceAll(c.Example, "\n", "\n  "))
	}
	writeFlags(w, s, "Flags:", c.Flags(), func(f *pflag.Flag) bool { return f.Annotations[nodeAnnotation] == nil })
	writeFlags(w, s, "Flags for the node to use:", c.Flags(),
		func(f *pflag.Flag) bool { return f.Annotations[nodeAnnotation] != nil })
	if c.Name() == "serve" {
		writeSpellings(w, s)
	}
}

// writeSpellings explains how to set a setting other than by its flag.
func writeSpellings(w io.Writer, s term.Style) {
	example := settings.Options()[0]
	fmt.Fprintf(w, "\nEvery setting is also a variable and a key of the config file: --%s is %s and %q.\n",
		example.Name, example.Env(), example.FileKey())
	fmt.Fprintf(w, "\n%s\n", s.Bold("Secrets, not available as flags:"))
	tab := term.NewTable()
	for _, o := range settings.Options() {
		if o.Secret {
			tab.Row("  "+o.Env(), o.Help)
		}
	}
	_ = tab.Write(w, s)
}

func usageLine(c *cobra.Command) string {
	line := c.CommandPath()
	if c.HasSubCommands() {
		line += " COMMAND"
	} else if _, args, ok := strings.Cut(c.Use, " "); ok {
		line += " " + args
	}
	if c.Name() == "help" {
		return line
	}
	return line + " [flags]"
}

func capital(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

// overview prints a list of all commands.
func (a *app) overview(w io.Writer, root *cobra.Command) {
	s := term.For(w, a.getenv)
	fmt.Fprintf(w, "%s\n\n%s\n  aiondb-ha COMMAND [flags]\n", root.Short, s.Bold("Usage:"))
	for _, group := range root.Groups() {
		var members []*cobra.Command
		for _, c := range root.Commands() {
			if c.GroupID == group.ID {
				members = append(members, c)
			}
		}
		fmt.Fprintf(w, "\n%s\n", s.Bold(group.Title))
		writeCommands(w, s, members)
	}
	fmt.Fprintf(w, "\nRead more with %s. Exit status: 0 done, 1 failed, 2 wrong usage.\n",
		s.Bold("aiondb-ha help COMMAND"))
}

// nameWidth aligns the commands of all groups.
const nameWidth = 11

func writeCommands(w io.Writer, s term.Style, commands []*cobra.Command) {
	for _, c := range commands {
		if !c.Hidden {
			fmt.Fprintf(w, "  %s%s %s\n", s.Bold(c.Name()), strings.Repeat(" ", max(0, nameWidth-len(c.Name()))), c.Short)
		}
	}
}

// usageWidth is where the texts of flags wrap, in characters.
const usageWidth = 80

// writeFlags writes a table of the flags that belong to it.
func writeFlags(w io.Writer, s term.Style, title string, fs *pflag.FlagSet, belongs func(*pflag.Flag) bool) {
	tab := term.NewTable()
	fs.VisitAll(func(f *pflag.Flag) {
		value, usage := pflag.UnquoteUsage(f)
		if f.Hidden || f.Name == "help" || usage == "" || !belongs(f) {
			return
		}
		name := "    --" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", --" + f.Name
		}
		if !slices.Contains([]string{"", "0", "false", "[]"}, f.DefValue) {
			usage += " (default: " + f.DefValue + ")"
		}
		name = strings.TrimRight(name+" "+value, " ")
		for line := range strings.SplitSeq(wrap(usage, usageWidth), "\n") {
			tab.Row("  "+name, line)
			name = ""
		}
	})
	if tab.Len() > 0 {
		fmt.Fprintf(w, "\n%s\n", s.Bold(title))
		_ = tab.Write(w, s)
	}
}
