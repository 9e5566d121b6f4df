// Command bench compares jsonlstore with raft-wal and raft-boltdb, the usual stores
// of hashicorp/raft. They take turns on the same disk in the same run.
// docs/reference/benchmarks.md is the output of a full run, and explains it.
//
// The module is not part of the workspace, hence GOWORK=off:
//
//	export GOWORK=off
//	go run . -quick              about a minute
//	go run .                     a log of 200,000 entries
//	go run . -full               a log of a million entries
//	go run . -only 'getlog|vote' only matching measurements; -list prints all names
//	go run . -full -markdown     the text of docs/reference/benchmarks.md
//
// tools/bench-store builds it with an earlier jsonlstore as a further contender, as make bench does.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime/pprof"
)

func main() {
	if err := execute(os.Args[1:], os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// execute runs the program with the given arguments and outputs.
func execute(args []string, out, progress io.Writer) (err error) {
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(progress)
	quick := flags.Bool("quick", false, "make a short run of about a minute")
	full := flags.Bool("full", false, "measure a log of a million entries")
	list := flags.Bool("list", false, "print the names of the measurements and exit")
	only := flags.String("only", "", "make only measurements whose names match the regular `expression`")
	dir := flags.String("dir", "",
		"`directory` for temporary files, on the disk to measure (default: the system's temporary directory)")
	asJSON := flags.Bool("json", false, "print JSON")
	asMarkdown := flags.Bool("markdown", false, "print the text of docs/reference/benchmarks.md")
	from := flags.String("from", "", "print the results in a `file` written with -json, without measuring")
	pause := flags.Duration("pause", 0, "wait this `long` between the calls in the rows of StoreLogs")
	profile := flags.String("cpuprofile", "", "write a CPU profile to `file`")
	if err := flags.Parse(args); err != nil {
		return err
	}
	b := &bench{scale: scales["standard"], listing: *list, pause: *pause, progress: progress}
	switch {
	case *quick && *full:
		return fmt.Errorf("-quick and -full exclude each other")
	case *quick:
		b.scale = scales["quick"]
	case *full:
		b.scale = scales["full"]
	}
	if *from != "" {
		r, err := readReport(*from)
		if err != nil {
			return err
		}
		return r.print(out, *asJSON, *asMarkdown)
	}
	if b.only, err = regexp.Compile(*only); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dir, "bench-"); err != nil {
		return err
	}
	defer func() {
		if removeErr := os.RemoveAll(b.dir); err == nil {
			err = removeErr
		}
	}()
	if *profile != "" {
		f, err := os.Create(*profile)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	if err := b.run(); err != nil {
		return err
	}
	if b.listing {
		for _, name := range b.names {
			fmt.Fprintln(out, name)
		}
		return nil
	}
	return b.report().print(out, *asJSON, *asMarkdown)
}
