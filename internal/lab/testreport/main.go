// Command testreport runs go test, and reports over several runs what was left out.
//
//	testreport RESULTS test ARGUMENT...      runs go test, and adds to the file RESULTS
//	testreport RESULTS skip NAME REASON      records that something else was not tested
//	testreport RESULTS again ALLOWED FLAG... repeats the tests that a user other than root has left out
//	testreport RESULTS summary               prints the counts and the failures
//	testreport RESULTS list                  also lists what was left out
//	testreport RESULTS check ALLOWED FILE... also fails for a reason that no line of the file ALLOWED matches,
//	                                         for a test in a FILE of Go tests that no run has chosen,
//	                                         and for a test that another FILE cites and that has not passed
//
// A test that omits a part, or uses a stand-in, logs "left out: " and the reason.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errUsage = errors.New("usage: testreport RESULTS test|skip|again|summary|list|check ARGUMENT")

func run(args []string) error {
	if len(args) < 2 {
		return errUsage
	}
	file, err := os.OpenFile(args[0], os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	verb, rest := args[1], args[2:]
	switch {
	case verb == "test":
		return goTest(rest, json.NewEncoder(file))
	case verb == "skip" && len(rest) == 2:
		return json.NewEncoder(file).Encode(result{Test: rest[0], Action: "skip", Reasons: rest[1:]})
	}
	all, err := load(file)
	switch {
	case err != nil:
		return err
	case verb == "summary":
		all.summary(os.Stdout)
	case verb == "list":
		all.list(os.Stdout)
	case verb == "check" && len(rest) > 0:
		all.list(os.Stdout)
		return check(all, rest)
	case verb == "again" && len(rest) > 0:
		return again(all, rest[0], rest[1:], json.NewEncoder(file))
	default:
		return errUsage
	}
	return nil
}

// again runs the tests of forRoot, one package at a time.
func again(all results, allowedFile string, flags []string, to *json.Encoder) error {
	allowed, err := os.ReadFile(allowedFile)
	if err != nil {
		return err
	}
	tests := all.forRoot(string(allowed))
	for _, pkg := range slices.Sorted(maps.Keys(tests)) {
		choice := []string{"-run", "^(" + strings.Join(tests[pkg], "|") + ")$", pkg}
		err = errors.Join(err, goTest(slices.Concat(flags, choice), to))
	}
	return err
}

func goTest(args []string, to *json.Encoder) error {
	//nolint:gosec // the developer's own command line
	cmd := exec.Command(cmp.Or(os.Getenv("GO"), "go"), append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	err = follow(events, os.Stdout, to)
	events.Close() // after an error, go test must not wait for a reader
	return errors.Join(err, cmd.Wait())
}

func check(all results, files []string) error {
	var texts []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		texts = append(texts, string(text))
	}
	faults := []error{all.checkReasons(files[0], texts[0])}
	for i := 1; i < len(files); i++ {
		if strings.HasSuffix(files[i], "_test.go") {
			faults = append(faults, all.checkChosen(files[i], texts[i]))
		} else {
			faults = append(faults, all.checkCited(files[i], texts[i]))
		}
	}
	return errors.Join(faults...)
}
