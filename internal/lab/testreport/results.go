package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// result is the end of a test, or of a package that has failed.
type result struct {
	Package, Test string
	Action        string   // pass, fail or skip
	Elapsed       float64  // seconds
	Reasons       []string `json:",omitempty"` // for the skip, or for what was left out
	Logged        []string `json:",omitempty"` // some lines of a test that has failed
	UID           int      `json:",omitempty"` // of the user who ran it
}

// results has one result for each test: a failure in any run, otherwise a pass in any.
type results []result

func load(from io.Reader) (results, error) {
	rank := map[string]int{"skip": 1, "pass": 2, "fail": 3}
	byName := map[string]result{}
	for in := json.NewDecoder(from); in.More(); {
		var r result
		if err := in.Decode(&r); err != nil {
			return nil, fmt.Errorf("read the results: %w", err)
		}
		if name := r.Package + " " + r.Test; rank[r.Action] >= rank[byName[name].Action] {
			byName[name] = r
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b result) int { return strings.Compare(a.Test, b.Test) }), nil
}

// list prints each reason for leaving something out with its tests, and then the summary.
func (all results) list(out io.Writer) {
	const maxNames = 3
	tests := map[string][]string{}
	for _, r := range all {
		for _, reason := range r.Reasons {
			tests[reason] = append(tests[reason], r.Test)
		}
	}
	fmt.Fprint(out, "\nLeft out:\n")
	for _, reason := range slices.Sorted(maps.Keys(tests)) {
		names := tests[reason]
		if more := len(names) - maxNames; more > 0 {
			names = append(names[:maxNames], fmt.Sprintf("and %d more", more))
		}
		fmt.Fprintf(out, "  %s\n      %s\n", reason, strings.Join(names, ", "))
	}
	all.summary(out)
}

// summary prints the counts and the failures.
func (all results) summary(out io.Writer) {
	counts, partly := map[string]int{}, 0
	for _, r := range all {
		if counts[r.Action]++; r.Action == "pass" && len(r.Reasons) > 0 {
			partly++
		}
	}
	fmt.Fprintf(out, "\n%d passed (%d in part or with a stand-in), %d failed, %d skipped. make left-out says why.\n",
		counts["pass"], partly, counts["fail"], counts["skip"])
	for _, r := range all { // last, because CI may show only the end of a run
		if r.Action == "fail" {
			fmt.Fprintln(out, "FAILED:", r.Package, r.Test)
		}
		for _, line := range r.Logged {
			fmt.Fprintf(out, "    %.300s\n", line)
		}
	}
}

// checkReasons reports the reasons that no regular expression in allowed matches. # begins a comment line.
func (all results) checkReasons(file, allowed string) error {
	var patterns []*regexp.Regexp
	for line := range strings.Lines(allowed) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			pattern, err := regexp.Compile(line)
			if err != nil {
				return fmt.Errorf("%s: %w", file, err)
			}
			patterns = append(patterns, pattern)
		}
	}
	var faults []error
	for _, r := range all {
		for _, reason := range r.Reasons {
			line := r.Test + ": " + reason
			if !slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(line) }) {
				faults = append(faults, fmt.Errorf("%s does not allow %q: let the test run, or add a reason", file, line))
			}
		}
	}
	return errors.Join(faults...)
}

// forRoot returns by package the tests that root should repeat: those that another user has skipped, or has run in
// part for a reason that is not allowed. A subtest needs its whole test.
func (all results) forRoot(allowed string) map[string][]string {
	tests := map[string][]string{}
	for _, r := range all {
		name, _, _ := strings.Cut(r.Test, "/")
		if r.UID != 0 && !slices.Contains(tests[r.Package], name) &&
			(r.Action == "skip" || results{r}.checkReasons("", allowed) != nil) {
			tests[r.Package] = append(tests[r.Package], name)
		}
	}
	return tests
}

var cited = regexp.MustCompile("`(?:[\\w/]+\\.)?(Test[A-Z]\\w*)`")

// checkCited reports the tests that a document names in backquotes and that have not passed.
func (all results) checkCited(file, document string) error {
	var faults []error
	for _, m := range cited.FindAllStringSubmatch(document, -1) {
		ended := func(action string) bool {
			return slices.ContainsFunc(all, func(r result) bool { return r.Test == m[1] && r.Action == action })
		}
		if !ended("pass") || ended("skip") { // two packages may use one name
			faults = append(faults, fmt.Errorf("%s cites %s, which has not passed: run it, or name its make target", file, m[1]))
		}
	}
	return errors.Join(faults...)
}

// module is the import path of the repository's top directory.
const module = "github.com/aiondb/aiondb-ha"

// checkChosen reports the tests in a Go file that have no result, because the -run and -skip of every run have passed
// them by. The path of the file begins at the top of the repository.
func (all results) checkChosen(file, source string) error {
	dir, name := path.Split(file)
	here := build.Default
	here.OpenFile = func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(source)), nil }
	if built, err := here.MatchFile(dir, name); !built || strings.Contains("/"+dir, "/testdata/") {
		return err
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	var faults []error
	pkg := path.Join(module, dir)
	for _, declaration := range parsed.Decls {
		f, is := declaration.(*ast.FuncDecl)
		if !is || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Test") || f.Name.Name == "TestMain" {
			continue
		}
		if !slices.ContainsFunc(all, func(r result) bool { return r.Test == f.Name.Name && r.Package == pkg }) {
			faults = append(faults, fmt.Errorf("%s: no run has chosen %s: let a stage of .ci/run run it", file, f.Name))
		}
	}
	return errors.Join(faults...)
}
