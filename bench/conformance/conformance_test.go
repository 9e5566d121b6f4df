package conformance

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

func TestConformance(t *testing.T) {
	for _, s := range Stores() {
		t.Run(s.Name, func(t *testing.T) {
			storetest.Run(t, func(t testing.TB) logstore.Store { return s.open(t, t.TempDir()) }, s.Run...)
			if s.CannotReopen == "" {
				t.Run("reopened", func(t *testing.T) { storetest.RunPersistent(t, s.open, s.Persistent...) })
			}
		})
	}
}

var write = flag.Bool("write", false, "write docs/reference/stores.md instead of comparing it")

const pagePath = "../../docs/reference/stores.md"

// TestPage compares docs/reference/stores.md with the lists, or writes it.
func TestPage(t *testing.T) {
	want := page()
	if *write {
		if err := os.WriteFile(pagePath, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Error(pagePath + " is outdated; run: cd bench && GOWORK=off go test ./conformance -run TestPage -write")
	}
}

func page() []byte {
	var b bytes.Buffer
	b.WriteString(pageIntro)
	writePrograms(&b)
	for _, s := range Stores() {
		fmt.Fprintf(&b, "\n## %s\n\n%s\n", s.Name, s.Note)
		if s.CannotReopen != "" {
			fmt.Fprintf(&b, "The tests that reopen the store do not run, because %s.\n", s.CannotReopen)
		}
		if len(s.Run)+len(s.Persistent)+len(s.Program) == 0 {
			b.WriteString("It passes every check.\n")
			continue
		}
		b.WriteString("\n| check | what the store does instead |\n| --- | --- |\n")
		for _, part := range []struct {
			of   string
			list []storetest.Deviation
		}{{"", s.Run}, {", reopened", s.Persistent}, {"", s.Program}} {
			for _, d := range part.list {
				sometimes := ""
				if d.Sometimes {
					sometimes = " (in some runs)"
				}
				fmt.Fprintf(&b, "| %s%s | %s%s |\n", d.Check, part.of, strings.ReplaceAll(d.Reason, "|", `\|`), sometimes)
			}
		}
	}
	return b.Bytes()
}

// writePrograms writes the results of TestProgram.
func writePrograms(b *bytes.Buffer) {
	b.WriteString(programIntro)
	for _, s := range Stores() {
		if s.CannotReopen != "" {
			continue
		}
		fmt.Fprintf(b, "| %s |", s.Name)
		for _, step := range []string{"Bootstrap", "Snapshot", "Compaction", "Restore", "Installation"} {
			if slices.ContainsFunc(s.Program, func(d storetest.Deviation) bool { return d.Check == "CrashIn"+step }) {
				b.WriteString(" **no** |")
			} else {
				b.WriteString(" yes |")
			}
		}
		b.WriteString("\n")
	}
}

const programIntro = `
## Crashes of a whole program

` + "`storetest.RunProgram(t, newMachine)`" + ` runs hashicorp/raft on a store, crashes it at every point
of five steps, and starts it again. The node must have every acknowledged command, lead and write.
The stores below are stopped before each call that writes. jsonlstore's own tests also cut the power
at each file operation, on hashicorp/raft v1.7.3 and v1.8.0.

The program bootstraps with ` + "`logstore.Bootstrap`" + `. With Raft's own call, no store passes the
first column.

| recovers from a crash in | a bootstrap | a snapshot | a compaction | a restore | the installation of a snapshot |
| --- | --- | --- | --- | --- | --- |
`

const pageIntro = `# Deviations of each store

` + "`cd bench && GOWORK=off go test ./conformance -run TestPage -write`" + ` writes this page from the lists
in bench/conformance, and the test fails if the page differs from them. The checks are those of
[logstore/storetest](../../logstore/storetest/storetest.go), which test the contract of
` + "`logstore.Store`" + `. Every store here runs all of them. A listed check must fail, so the lists cannot
become outdated.

To test your own store, call ` + "`storetest.Run(t, open)`" + ` and ` + "`storetest.RunPersistent(t, openDir)`" + `,
with the known deviations as further arguments. If the store can use a simulated disk, also call
` + "`storetest.RunCrash(t, newMachine)`" + `, which cuts the power at many points and checks the result. Of
the stores here only jsonlstore can; the others open files of the operating system.
` + "`logstore.Checked`" + ` turns anything that has Raft's two interfaces and Close into a ` + "`logstore.Store`" + `.
`
