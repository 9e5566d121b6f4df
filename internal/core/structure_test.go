package core

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	maxNodeMethods   = 50
	maxDriverMethods = 80
)

// sources returns the code of a package without its tests and comments, by file.
func sources(t *testing.T, dir string) map[string]string {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if len(files) == 0 {
		t.Fatal("no files in", dir, err)
	}
	all := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(file, "_test.go") {
			all[filepath.Base(file)] = regexp.MustCompile(`//.*`).ReplaceAllString(string(text), "")
		}
	}
	return all
}

func TestNodeIsWiring(t *testing.T) {
	methods := 0
	for _, code := range sources(t, ".") {
		methods += len(regexp.MustCompile(`(?m)^func \((\w+ )?\*?Node\)`).FindAllString(code, -1))
	}
	if t.Logf("Node has %d methods", methods); methods == 0 || methods > maxNodeMethods {
		t.Errorf("want 1 to %d: give a decision to a planner, and its I/O to an owner", maxNodeMethods)
	}
	for field := range reflect.TypeFor[Node]().Fields() {
		if field.Anonymous {
			t.Errorf("Node embeds %s, and has its methods too", field.Name)
		}
	}
}

func TestEachActionHasOneOwner(t *testing.T) {
	files := sources(t, ".")
	rooms, _ := filepath.Glob("*/*.go")
	for _, file := range rooms {
		files[file] = sources(t, filepath.Dir(file))[filepath.Base(file)]
	}
	for pattern, want := range map[string]string{
		`[dD]river\.(Switchover|Resign|GiveUp|Interrupt)\b`:             "handovers.go",
		`([rR]aft|Consensus)\.(Propose|ProposeIf|Submit)\b|\)\.Apply`:   "route/propose.go",
		`\.((Add|Demote)Voter|AddNonvoter|RemoveServer|ChangeVoters)\b`: "members.go",
		`(raft|Consensus)\.Restart\b`:                                   "timing.go",

		// No owner knows the node.
		`\*Node\b`: "backup.go clients.go failovers.go node.go observe.go serve.go wiring.go",
		// One loop observes the other nodes, and one place measures round trips.
		`\.Exchange\(`:   "node.go",
		`Meter\.Observe`: "peers/exchange.go",
	} {
		found := slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(file string) bool {
			return !regexp.MustCompile(pattern).MatchString(files[file])
		})
		if got := strings.Join(found, " "); got != want {
			t.Errorf("%s occurs in %q, want %q", pattern, got, want)
		}
	}
}

func TestPlannersHaveNoClockAndNoIO(t *testing.T) {
	impure := regexp.MustCompile(
		`time\.(Now|Since|Until|After|Sleep|New|Tick)|"(context|io|log|net|os|sync|\w+/rand)["/]|\tgo `)
	for _, dir := range []string{"../plan", "../plan/succession", "../plan/ops", "../plan/progress", "../findings"} {
		for file, code := range sources(t, dir) {
			if found := impure.FindString(code); found != "" {
				t.Errorf("%s has %q", file, found)
			}
		}
	}
}

func TestDriverOnlyObservesAndActs(t *testing.T) {
	methods := 0
	for _, code := range sources(t, "../../failover") {
		methods += strings.Count(code, " *Driver) ")
	}
	if t.Logf("Driver has %d methods", methods); methods == 0 || methods > maxDriverMethods {
		t.Errorf("want 1 to %d: give a decision to package succession", maxDriverMethods)
	}
}

// An embedded part would give an owner all that this part has, and hide what the owner depends on.
func TestOwnersNameWhatTheyUse(t *testing.T) {
	node := reflect.TypeFor[Node]()
	for part := range node.Fields() {
		if part.Type.Kind() != reflect.Pointer || part.Type.Elem().PkgPath() != node.PkgPath() {
			continue
		}
		for field := range part.Type.Elem().Fields() {
			if field.Anonymous {
				t.Errorf("%s embeds %s", part.Name, field.Name)
			}
		}
	}
}
