package mutants

import (
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var mutate = flag.Bool("mutate", false, "run the test of each condition without the condition")

const root = "../../.."

type condition struct {
	dir, function, code, mutant string
	testDir, test               string
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// function is where a function is declared.
type function struct {
	file, text string
	from, to   int
}

// index has the functions of each directory that was asked for, by name.
type index map[string]map[string][]function

func (x index) find(t *testing.T, dir, name string) []function {
	if x[dir] == nil {
		x[dir] = map[string][]function{}
		files, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
		check(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			check(t, err)
			parsed, err := parser.ParseFile(token.NewFileSet(), file, text, 0)
			check(t, err)
			for _, d := range parsed.Decls {
				if f, is := d.(*ast.FuncDecl); is {
					x[dir][f.Name.Name] = append(x[dir][f.Name.Name],
						function{file, string(text), int(f.Pos() - parsed.FileStart), int(f.End() - parsed.FileStart)})
				}
			}
		}
	}
	return x[dir][name]
}

func parse(t *testing.T, dir string, lines []string) condition {
	if len(lines) < 3 || len(strings.Fields(lines[1])) < 2 {
		t.Fatalf("%q is incomplete: see doc.go", lines)
	}
	words := append(strings.Fields(lines[1]), dir)
	c := condition{dir: dir, function: words[0], test: words[1], testDir: words[2],
		code: strings.TrimPrefix(lines[2], "- ")}
	c.mutant = "(false && (" + c.code + "))"
	if len(lines) > 3 {
		c.mutant = strings.TrimPrefix(lines[3], "+")
	}
	return c
}

// removed returns the file of c, and its text without c.
func (c condition) removed(t *testing.T, x index) (file, text string) {
	found := 0
	for _, f := range x.find(t, c.dir, c.function) {
		if n := strings.Count(f.text[f.from:f.to], c.code); n > 0 && !strings.HasSuffix(f.file, "_test.go") {
			found += n
			file, text = f.file, f.text[:f.from]+strings.Replace(f.text[f.from:], c.code, c.mutant, 1)
		}
	}
	if found != 1 {
		t.Fatalf("%s has %q %d times, want once: if the code has moved, update testdata", c.function, c.code, found)
	}
	return file, text
}

// mustFail runs the test of c with text in place of file.
func (c condition) mustFail(t *testing.T, file, text string) {
	dir := t.TempDir()
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{file: dir + "/mutant.go"}})
	check(t, err)
	check(t, os.WriteFile(dir+"/mutant.go", []byte(text), 0o600))
	check(t, os.WriteFile(dir+"/overlay.json", overlay, 0o600))
	out, _ := exec.CommandContext(t.Context(), "go", "test", "-overlay", dir+"/overlay.json", "-vet=off", "-failfast",
		"-timeout=1m", "-v", "-run=^"+c.test+"$", filepath.Join(root, c.testDir)).CombinedOutput()
	has := func(s string) bool { return strings.Contains(string(out), s) }
	if failed := has("--- FAIL") || has("\npanic: ") && !has("test timed out"); !failed {
		t.Errorf("%s does not fail without it:\n%s", c.test, out[max(0, len(out)-500):])
	}
}

// Without -mutate, this checks only that each condition and its test are still there.
func TestSafetyConditions(t *testing.T) {
	lists, err := filepath.Glob("testdata/*.txt")
	check(t, err)
	x := index{}
	for _, list := range lists {
		text, err := os.ReadFile(list)
		check(t, err)
		paragraphs := strings.Split(strings.TrimSpace(string(text)), "\n\n")
		dir := paragraphs[0]
		for _, paragraph := range paragraphs[1:] {
			lines := strings.Split(paragraph, "\n")
			t.Run(filepath.Base(dir)+": "+lines[0], func(t *testing.T) {
				c := parse(t, dir, lines)
				if len(x.find(t, c.testDir, c.test)) == 0 {
					t.Fatalf("%s has no %s", c.testDir, c.test)
				}
				if file, text := c.removed(t, x); *mutate {
					c.mustFail(t, file, text)
				}
			})
		}
		t.Logf("%s: %d conditions", dir, len(paragraphs)-1)
	}
	if !*mutate {
		t.Log("left out: the runs without each safety condition take minutes: make mutants")
	}
}
