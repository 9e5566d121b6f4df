package repo

import (
	"os/exec"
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

// A name that is gone would make the sample of make test smaller, or bring a long test back into it.
func TestListsOfMakeNameTests(t *testing.T) {
	var sources strings.Builder
	for _, file := range files(t) {
		if strings.HasSuffix(file, "_test.go") {
			sources.WriteString(readFile(t, file))
		}
	}
	names := regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(readFile(t, "tools/make/long.mk"), -1)
	if len(names) == 0 {
		t.Error("tools/make/long.mk names no test")
	}
	for _, name := range names {
		if !strings.Contains(sources.String(), "\nfunc "+name+"(") {
			t.Errorf("tools/make/long.mk names %s, which does not exist: give it the new name, or remove it", name)
		}
	}
}
