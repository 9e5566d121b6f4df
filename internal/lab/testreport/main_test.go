package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const sample = `package sample
import ("os"; "testing")
func TestPasses(t *testing.T)  { t.Log("quiet") }
func TestFails(t *testing.T)   { for range 50 { t.Log("noise") }
	t.Error("loud") }
func TestSkips(t *testing.T)   { t.Log("first"); t.Skip("no tool") }
func TestPartly(t *testing.T)  { t.Log("left out: the real server") }
func TestLater(t *testing.T)   { if testing.Short() { t.Skip("short") } }
func TestCrashes(t *testing.T) { t.Log("last words"); os.Exit(3) }
`

func TestTwoRunsOfGoTest(t *testing.T) {
	file := filepath.Join(t.TempDir(), "sample_test.go")
	if err := os.WriteFile(file, []byte(sample), 0o600); err != nil {
		t.Fatal(err)
	}
	var shown, recorded bytes.Buffer
	for _, flag := range []string{"-run=Later", "-short"} {
		events, _ := exec.Command("go", "test", "-vet=off", "-json", flag, file).Output()
		if err := follow(bytes.NewReader(events), &shown, json.NewEncoder(&recorded)); err != nil {
			t.Fatal(err)
		}
	}
	all, err := load(&recorded)
	if err != nil {
		t.Fatal(err)
	}
	var summary bytes.Buffer
	all.summary(&summary)
	if text := summary.String(); !strings.HasSuffix(text, "loud\n") || strings.Contains(text, "no tool") {
		t.Errorf("the summary must end with the cause of the failure, and list no skip:\n%s", &summary)
	}
	all.list(&shown)
	for text, want := range map[string]bool{"loud": true, "last words": true, "no tool": true, "the real server": true,
		"3 passed": true, "quiet": false, "short": false} {
		if strings.Contains(shown.String(), text) != want {
			t.Errorf("%q is shown: want %v\n%s", text, want, &shown)
		}
	}
	for allowed, ok := range map[string]bool{"Skips: no\n# why\nreal": true, "no tool\n\n": false, "real": false} {
		if err := all.checkReasons("list", allowed); (err == nil) != ok {
			t.Errorf("allowed %q: %v", allowed, err)
		}
	}
	for document, ok := range map[string]bool{"`TestLater`": true, "`sample.TestSkips`": false, "`TestGone`": false} {
		if err := all.checkCited("doc", document); (err == nil) != ok {
			t.Errorf("document %s: %v", document, err)
		}
	}
}

func TestEveryTestMustBeChosen(t *testing.T) {
	all := results{{Package: module + "/a", Test: "TestRan", Action: "pass"},
		{Package: module, Test: "TestSkipped", Action: "skip"}}
	for _, c := range []struct {
		file, source string
		ok           bool
	}{
		{"a/a_test.go", "package a; func TestRan() {}; func TestMain() {}; func (x) TestMethod() {}", true},
		{"a/a_test.go", "package a; func TestRan() {}; func TestForgotten() {}", false},
		{"b/b_test.go", "package b; func TestRan() {}", false},
		{"top_test.go", "package top; func TestSkipped() {}", true},
		{"a/a_plan9_test.go", "package a; func TestElsewhere() {}", true},
		{"a/a_test.go", "//go:build plan9\n\npackage a; func TestElsewhere() {}", true},
		{"a/testdata/a_test.go", "package a; func TestFixture() {}", true},
	} {
		if err := all.checkChosen(c.file, c.source); (err == nil) != c.ok {
			t.Errorf("%s with %q: %v", c.file, c.source, err)
		}
	}
}

func TestRootRepeatsWhatAUserLeftOut(t *testing.T) {
	all, err := load(strings.NewReader(`
		{"Package": "a", "Test": "TestWhole", "Action": "pass", "UID": 7}
		{"Package": "a", "Test": "TestSkipped", "Action": "skip", "Reasons": ["allowed"], "UID": 7}
		{"Package": "a", "Test": "TestStandIn", "Action": "pass", "Reasons": ["allowed"], "UID": 7}
		{"Package": "a", "Test": "TestPartly", "Action": "pass", "Reasons": ["needs root"], "UID": 7}
		{"Package": "b", "Test": "TestTable/1", "Action": "skip", "Reasons": ["needs root"], "UID": 7}
		{"Package": "b", "Test": "TestTable/2", "Action": "skip", "Reasons": ["needs root"], "UID": 7}
		{"Package": "c", "Test": "TestRanSince", "Action": "skip", "Reasons": ["needs root"], "UID": 7}
		{"Package": "c", "Test": "TestRanSince", "Action": "pass"}
		{"Package": "c", "Test": "TestSkippedByRoot", "Action": "skip", "Reasons": ["no tool"]}`))
	const want = "map[a:[TestPartly TestSkipped] b:[TestTable]]"
	if got := fmt.Sprint(all.forRoot("allowed")); err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
