package mutants

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var mutate = flag.Bool("mutate", false, "run the test of each condition without the condition")

var (
	part   = flag.String("mutate.part", "1/1", "run only the Nth of M parts of the conditions, such as `2/3`")
	sample = flag.String("mutate.sample", "", "run only a few conditions, which this `text` chooses")
)

// sampleSize is the number of conditions in a sample. They have one program of tests, whose build takes the most time.
const sampleSize = 5

// batch is the mutants that one program of tests can run.
type batch struct {
	list, dir, testDir string
	mutants            []mutant
}

// choose returns the batches of a part, or a sample of one. A batch with more mutants is sampled more often.
func choose(all []batch, part, sample string) ([]batch, error) {
	var n, of int
	if _, err := fmt.Sscanf(part, "%d/%d", &n, &of); err != nil || n < 1 || n > of {
		return nil, fmt.Errorf("the part %q is not like 2/3", part)
	}
	var chosen []batch
	var weighted []int
	for _, b := range all {
		var own []mutant
		for i, m := range b.mutants {
			if i%of == n-1 {
				own, weighted = append(own, m), append(weighted, len(chosen))
			}
		}
		if b.mutants = own; own != nil {
			chosen = append(chosen, b)
		}
	}
	if sample == "" || chosen == nil {
		return chosen, nil
	}
	random := rand.New(rand.NewChaCha8(sha256.Sum256([]byte(sample))))
	b := chosen[weighted[random.IntN(len(weighted))]]
	random.Shuffle(len(b.mutants), func(i, j int) { b.mutants[i], b.mutants[j] = b.mutants[j], b.mutants[i] })
	b.mutants = b.mutants[:min(len(b.mutants), sampleSize)]
	return []batch{b}, nil
}

func TestPartsAndSamples(t *testing.T) {
	all := []batch{{}, {}}
	for i := range 20 {
		all[i%2].mutants = append(all[i%2].mutants, mutant{name: fmt.Sprint(i)})
	}
	count := func(seen map[string]int, part, sample string) {
		chosen, err := choose(all, part, sample)
		check(t, err)
		for _, b := range chosen {
			for _, m := range b.mutants {
				seen[m.name]++
			}
		}
	}
	inParts, sampled := map[string]int{}, map[string]int{}
	for i := range 3 {
		count(inParts, fmt.Sprint(i+1, "/3"), "")
	}
	for i := range 50 {
		count(sampled, "1/1", fmt.Sprint(i))
	}
	if len(inParts) != 20 || slices.Max(slices.Collect(maps.Values(inParts))) != 1 || len(sampled) != 20 {
		t.Errorf("the parts have %v, and the samples %v", inParts, sampled)
	}
	if _, err := choose(all, "3/2", ""); err == nil {
		t.Error("a part beyond the last is accepted")
	}
}

const root = "../../.."

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	check(t, err)
	return string(text)
}

// body is the body of a function, with its braces.
type body struct {
	file, text string
	offset     int
	void       bool
}

// parsedDirs has the results of bodies. Hundreds of conditions name the same few directories.
var parsedDirs = map[string]map[string][]body{}

// bodies returns those of the functions and methods in a directory, by name.
func bodies(t *testing.T, dir string) map[string][]body {
	if all := parsedDirs[dir]; all != nil {
		return all
	}
	all := map[string][]body{}
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	check(t, err)
	for _, file := range files {
		text := read(t, file)
		parsed, err := parser.ParseFile(token.NewFileSet(), file, text, 0)
		check(t, err)
		for _, d := range parsed.Decls {
			if f, is := d.(*ast.FuncDecl); is {
				from, to := int(f.Body.Pos()-parsed.FileStart), int(f.Body.End()-parsed.FileStart)
				all[f.Name.Name] = append(all[f.Name.Name], body{file, text[from:to], from, f.Type.Results == nil})
			}
		}
	}
	files, err = filepath.Glob(filepath.Join(dir, "*.[ch]"))
	check(t, err)
	for _, file := range files {
		text := read(t, file)
		for _, at := range cFunction.FindAllStringSubmatchIndex(text, -1) {
			name := text[at[2]:at[3]]
			all[name] = append(all[name], body{file: file, text: text[at[4]:at[5]], offset: at[4]})
		}
	}
	parsedDirs[dir] = all
	return all
}

// cFunction matches the name and the body of a function in PostgreSQL's style.
var cFunction = regexp.MustCompile(`(?ms)^(\w+)\([^{};]*\)\n(\{.*?^\})`)

func (b body) inC() bool { return filepath.Ext(b.file) != ".go" }

// environment returns the variable that chooses a mutant.
func (m mutant) environment(t *testing.T) string {
	if !m.inC() {
		return "MUTANT=" + m.name
	}
	text, changed := read(t, m.file), filepath.Join(t.TempDir(), filepath.Base(m.file))
	_, rest, _ := strings.Cut(text[m.offset:], "\n}")
	check(t, os.WriteFile(changed, []byte(text[:m.offset]+m.text+rest), 0o600))
	return "MUTANT_OF_" + filepath.Base(m.file) + "=" + changed
}

// mutant is a function without one condition.
type mutant struct {
	name, test, testDir string
	body
}

func parse(t *testing.T, paragraph, dir string, functions map[string][]body) mutant {
	lines := strings.Split(paragraph, "\n")
	if len(lines) < 3 {
		t.Fatalf("%q is incomplete: see doc.go", paragraph)
	}
	function, test, _ := strings.Cut(lines[1], " ")
	tests := functions
	test, elsewhere, _ := strings.Cut(test, " ")
	if elsewhere != "" {
		dir = filepath.Join(root, elsewhere)
		tests = bodies(t, dir)
	}
	code := strings.TrimPrefix(lines[2], "- ")
	replacement := "(false && (" + code + "))"
	if len(lines) > 3 {
		replacement = strings.TrimPrefix(lines[3], "+")
	}
	m, found := mutant{name: lines[0], test: test, testDir: dir}, 0
	for _, b := range functions[function] {
		if n := strings.Count(b.text, code); n > 0 && !strings.HasSuffix(b.file, "_test.go") {
			b.text = strings.Replace(b.text, code, replacement, 1)
			m.body, found = b, found+n
		}
	}
	if found != 1 {
		t.Errorf("%s: %s has %q %d times, want once: if it has moved, update testdata", m.name, function, code, found)
	}
	if tests[test] == nil {
		t.Errorf("%s: there is no %s", m.name, test)
	}
	return m
}

// overlay writes overlay.json into a new directory. With it, each function begins with its mutated bodies, and the
// variable MUTANT chooses one.
func overlay(t *testing.T, all []mutant, dirs ...string) (out string) {
	texts := map[string]string{}
	for _, dir := range dirs {
		texts[dir+"/mutant.go"] = "package " + filepath.Base(dir) + `; import "os"; var chosenMutant = os.Getenv("MUTANT")`
	}
	for _, m := range slices.SortedFunc(slices.Values(all), func(a, b mutant) int { return b.offset - a.offset }) {
		if m.inC() {
			continue
		}
		if texts[m.file] == "" {
			texts[m.file] = read(t, m.file)
		}
		if m.void {
			m.text += "; return"
		}
		text, at := texts[m.file], m.offset+len("{")
		texts[m.file] = fmt.Sprintf("%s if chosenMutant == %q { %s }; %s", text[:at], m.name, m.text, text[at:])
	}
	out, replace := t.TempDir(), map[string]string{}
	for _, dir := range []string{out, filepath.Dir(out)} { // tests run PostgreSQL there, as another user
		check(t, os.Chmod(dir, 0o711))
	}
	for file, text := range texts {
		replace[file] = filepath.Join(out, fmt.Sprint(len(replace), "-", filepath.Base(file)))
		check(t, os.WriteFile(replace[file], []byte(text), 0o600))
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	check(t, err)
	check(t, os.WriteFile(out+"/overlay.json", text, 0o600))
	return out
}

// compileAll fails if a mutant does not compile. A sample would seldom meet it.
func compileAll(t *testing.T, batches []batch) {
	var all []mutant
	var dirs []string
	for _, b := range batches {
		if !slices.Contains(dirs, b.dir) && !b.mutants[0].inC() {
			dirs = append(dirs, b.dir)
		}
		all = append(all, b.mutants...)
	}
	out := overlay(t, all, dirs...)
	cmd := exec.Command("go", append([]string{"build", "-overlay", out + "/overlay.json"}, dirs...)...)
	cmd.Stderr = t.Output()
	check(t, cmd.Run())
}

// build compiles the tests of a package once for all mutants.
func build(t *testing.T, dir, testDir string, all []mutant) (program string) {
	out := overlay(t, all, dir)
	args := []string{"test", "-overlay", out + "/overlay.json", "-vet=off", "-c", "-o", out + "/test"}
	if testDir == filepath.Join(root, "internal/lab/sim") {
		addReplay(t, out+"/overlay.json")
		args = append(args, "-tags=replay")
	}
	cmd := exec.Command("go", append(args, testDir)...)
	cmd.Stderr = t.Output()
	check(t, cmd.Run())
	return out + "/test"
}

// addReplay extends an overlay by that of tools/replay. Without it, chance would decide whether a seed meets the
// situation that it was recorded for.
func addReplay(t *testing.T, index string) {
	dir := t.TempDir()
	cmd := exec.Command("go", "run", root+"/internal/lab/replay/overlay", dir)
	cmd.Stderr = t.Output()
	check(t, cmd.Run())
	var both struct{ Replace map[string]string }
	for _, file := range []string{index, dir + "/overlay.json"} {
		check(t, json.Unmarshal([]byte(read(t, file)), &both))
	}
	text, err := json.Marshal(both)
	check(t, err)
	check(t, os.WriteFile(index, text, 0o600))
}

// Without -mutate, this checks only that each condition and its test are still there.
func TestSafetyConditions(t *testing.T) {
	lists, err := filepath.Glob("testdata/*.txt")
	check(t, err)
	var batches []batch
	for _, list := range lists {
		paragraphs := strings.Split(strings.TrimSpace(read(t, list)), "\n\n")
		dir := filepath.Join(root, paragraphs[0])
		functions := bodies(t, dir)
		byTestDir := map[string][]mutant{}
		for _, paragraph := range paragraphs[1:] {
			if m := parse(t, paragraph, dir, functions); *mutate && m.file != "" {
				byTestDir[m.testDir] = append(byTestDir[m.testDir], m)
			}
		}
		t.Logf("%s: %d conditions", list, len(paragraphs)-1)
		for _, testDir := range slices.Sorted(maps.Keys(byTestDir)) {
			batches = append(batches, batch{filepath.Base(list), dir, testDir, byTestDir[testDir]})
		}
	}
	if *mutate {
		t.Run("all compile", func(t *testing.T) { compileAll(t, batches) })
	}
	batches, err = choose(batches, *part, *sample)
	check(t, err)
	for _, b := range batches {
		t.Run(b.list, func(t *testing.T) { kill(t, b.dir, b.testDir, b.mutants) })
	}
	if !*mutate {
		t.Log("left out: the runs without each safety condition: make mutants")
	}
}

// kill expects that the test of each mutant passes without it, and fails with it.
func kill(t *testing.T, dir, testDir string, all []mutant) {
	program, passes := build(t, dir, testDir, all), map[string]bool{}
	run := func(test, choice string) (string, error) {
		cmd := exec.CommandContext(t.Context(), program, "-test.timeout=2m", "-test.failfast", "-test.run=^"+test+"$")
		cmd.Dir, cmd.Env = testDir, append(os.Environ(), choice, "TMPDIR="+filepath.Dir(program))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	for _, m := range all {
		t.Run(m.name, func(t *testing.T) {
			if !passes[m.test] {
				if out, err := run(m.test, "MUTANT="); err != nil {
					t.Fatalf("%s fails anyway: %v\n%s", m.test, err, out)
				}
				passes[m.test] = true
			}
			if out, err := run(m.test, m.environment(t)); err == nil || strings.Contains(out, "test timed out") ||
				strings.Contains(out, "build the guard:") {
				t.Errorf("%s does not fail without it: %.100s", m.test, out)
			}
		})
	}
}
