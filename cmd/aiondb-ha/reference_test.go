package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// TestReference keeps the table at the end of the reference equal to the commands and their flags.
func TestReference(t *testing.T) {
	const (
		path = "../../docs/reference/commands.md"
		head = "| command | purpose | flags |\n| --- | --- | --- |\n"
	)
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	page, _, _ := strings.Cut(string(old), head)
	page += head
	eachCommand((&app{}).root(), func(c *cobra.Command) {
		if !c.Hidden && !c.HasSubCommands() {
			use := strings.TrimPrefix(c.Parent().CommandPath()+" "+c.Use, "aiondb-ha ")
			page += fmt.Sprintf("| `%s` | %s | %s |\n", strings.ReplaceAll(use, "|", `\|`), c.Short, referenceFlags(c))
		}
	})
	if *update {
		if err := os.WriteFile(path, []byte(page), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if page != string(old) {
		t.Errorf("%s is out of date: run go test ./cmd/aiondb-ha -run Reference -update", path)
	}
}

// referenceFlags lists the flags of a command, without those that the page explains once for all commands.
func referenceFlags(c *cobra.Command) string {
	if c.Name() == "serve" {
		return "`--config`, `--check`, and the [settings](settings.md)"
	}
	shared, in := pflag.NewFlagSet("", pflag.ContinueOnError), &input{}
	in.dataFlags(shared)
	in.nodeFlags(shared)
	var names []string
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if same := shared.Lookup(f.Name); !f.Hidden && f.Usage != "" && (same == nil || same.Usage != f.Usage) {
			names = append(names, "`--"+f.Name+"`")
		}
	})
	return strings.Join(names, ", ")
}
