package repo

import (
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// make lists the targets for a newcomer first, and every target once, with its description.
func TestMakeHelp(t *testing.T) {
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("make is not installed")
	}
	out, err := exec.Command("make", "--silent").Output()
	if err != nil {
		t.Fatal(err)
	}
	var listed []string
	for _, row := range regexp.MustCompile(`(?m)^  make (\S+) +(.*)$`).FindAllStringSubmatch(string(out), -1) {
		if listed = append(listed, row[1]); row[2] == "" {
			t.Errorf("tools/make/help.mk names %s twice, or that target has no comment", row[1])
		}
	}
	if first := "demo build test check lib "; !strings.HasPrefix(strings.Join(listed, " "), first) {
		t.Errorf("the list does not begin with %q:\n%s", first, out)
	}
	described := regexp.MustCompile(`(?m)^([a-z-]+):.*## `)
	for _, file := range files(t) {
		if file != "Makefile" && !strings.HasPrefix(file, "tools/make/") {
			continue
		}
		for _, rule := range described.FindAllStringSubmatch(readFile(t, file), -1) {
			if !slices.Contains(listed, rule[1]) {
				t.Errorf("the list lacks %s", rule[1])
			}
		}
	}
}

// tools/make/long.mk would ignore a mark that is misspelled or misplaced.
func TestMarksOfLongAndQuickTests(t *testing.T) {
	sampled := []string{"postgres", "aiondb", "internal/lab/aiontest", "internal/lab/e2e"}
	mark, found := regexp.MustCompile(`(?m)^\s*(// ?test:.*\n.*)`), map[string]bool{}
	for _, file := range files(t) {
		if !strings.HasSuffix(file, "_test.go") {
			continue
		}
		want := "//test:long"
		if slices.Contains(sampled, path.Dir(file)) {
			want = "//test:quick"
		}
		for _, m := range mark.FindAllStringSubmatch(readFile(t, file), -1) {
			if found[want] = true; !strings.HasPrefix(m[1], want+"\nfunc Test") {
				t.Errorf("%s has %q: the mark of this package is %s, directly above a test's func", file, m[1], want)
			}
		}
	}
	if len(found) != 2 {
		t.Errorf("found only the marks %v", found)
	}
}
