package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// maxLogged is how many lines of a failed test the list repeats, because CI may show only the end of a run.
const maxLogged = 12

var (
	logged  = regexp.MustCompile(`(?m)^\s+\w+\.go:\d+: (.*)`)
	framing = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT|NAME)|PASS\n|\?   )`)
)

// follow reads the events of go test -json. It prints what go test would print without -v, and records
// the result of each test.
func follow(events io.Reader, out io.Writer, to *json.Encoder) error {
	output := map[string][]string{} // of running tests, by package and name
	for in := json.NewDecoder(events); in.More(); {
		var e struct {
			result
			Output string
		}
		if err := in.Decode(&e); err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
		key := e.Package + " " + e.Test
		switch {
		case framing.MatchString(e.Output):
		case e.Test == "" && e.Action == "fail": // after a timeout or a crash, tests have no result
			for _, test := range slices.Sorted(maps.Keys(output)) {
				if strings.HasPrefix(test, key) {
					fmt.Fprint(out, strings.Join(output[test], ""))
				}
			}
			if err := to.Encode(e.result); err != nil {
				return err
			}
		case e.Test == "":
			fmt.Fprint(out, e.Output)
		case e.Action == "output":
			output[key] = append(output[key], e.Output)
		case e.Action == "pass" || e.Action == "fail" || e.Action == "skip":
			text := strings.Join(output[key], "")
			delete(output, key)
			if e.Action == "fail" {
				fmt.Fprint(out, text)
				e.Logged = excerpt(text)
			}
			e.Reasons, e.UID = reasons(e.Action, text), os.Geteuid()
			if err := to.Encode(e.result); err != nil {
				return err
			}
		}
	}
	return nil
}

// excerpt returns the last line from each place in the source, so that the log of a node does not hide the failure.
func excerpt(output string) (lines []string) {
	for _, line := range logged.FindAllString(output, -1) {
		line = strings.TrimSpace(line)
		place, _, _ := strings.Cut(line, " ")
		lines = append(slices.DeleteFunc(lines, func(l string) bool { return strings.HasPrefix(l, place) }), line)
	}
	return lines[max(0, len(lines)-maxLogged):]
}

// reasons returns why a test with that output was skipped, or what it has left out.
func reasons(action, output string) (all []string) {
	last := "no reason given"
	for _, m := range logged.FindAllStringSubmatch(output, -1) {
		var is bool
		if last, is = strings.CutPrefix(m[1], "left out: "); is && !slices.Contains(all, last) {
			all = append(all, last)
		}
	}
	if action == "skip" {
		return []string{last}
	}
	return all
}
