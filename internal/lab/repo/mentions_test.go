package repo

import (
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// otherNames are right although only documents have them: the code joins them from parts, or they belong to another
// program.
var otherNames = []string{"aiondb_ha_anchor", "connectionTimeout", "socketTimeout", "prepareThreshold",
	"OperationalError", "DateStyle"}

// references are the pages that tests write from the tables of settings and metrics.
var references = []string{"docs/reference/settings.md", "docs/reference/metrics.md"}

// Every file, identifier, variable, metric, flag, command and make target that a document sets as code exists.
func TestDocumentsMentionWhatExists(t *testing.T) {
	known, checked := takeInventory(t), 0
	for _, document := range documents(t) {
		if document == "docs/reference/aiondb-names.md" { // it has AionDB's names, and a test in package raftnode
			continue
		}
		text := readFile(t, document)
		if document == "docs/operate/upgrading.md" { // its last section lists the identifiers of earlier releases
			text, _, _ = strings.Cut(text, "\n## Programs\n")
		}
		for _, code := range mentions(text) {
			checked++
			if err := known.check(code); err != nil {
				t.Errorf("%s: `%s`: %v", document, code, err)
			}
		}
	}
	if checked < 1000 {
		t.Errorf("only %d mentions found: does this test still match the form of the documents?", checked)
	}
	t.Run("planted mistakes", func(t *testing.T) { testPlantedMistakes(t, known) })
}

// testPlantedMistakes checks that each kind of mistake is found, and that what only looks like one is accepted.
func testPlantedMistakes(t *testing.T, known inventory) {
	for _, code := range []string{
		"internal/core/nothing.go", "nothing.go", "internal/nothing", "postgres/nothing.go", "core.memberships",
		"noSuchFunction", "NoSuchType", "AIONDB_HA_NOTHING=1", "aiondb_ha_nothing_total", "--no-such-flag",
		"make nothing", "make build nothing", "aiondb-ha nothing", "aiondb-ha node nothing 2", "log nothing",
		"aiondb-ha status --to 2", "switchover --yes", "postgres reload|nothing", "sudo aiondb-ha nothing",
		"sudo -u aiondb-ha aiondb-ha status --to 2",
	} {
		if known.check(code) == nil {
			t.Errorf("`%s` is accepted", code)
		}
	}
	for _, code := range []string{
		"internal/core/node.go", "node.go", "internal/core", "postgres/password", "nomad/server.go", "core.inspector",
		"fencing.json", "credentials.fault", "NewDriver", "AIONDB_HA_NODE_ID=1", "AIONDB_HA_*", "aiondb_ha_nodeN",
		"--json", "make", "make torture ENGINE=aiondb # or postgres", "aiondb-ha", "aiondb-ha help recover",
		"aiondb-ha kv put a b --if-revision=7", "aiondb-ha status --json | jq --raw-output .epoch",
		"postgres reload|restart", "postgres --single", "log verify", "release DIR", "pg_ctl --wait",
	} {
		if err := known.check(code); err != nil {
			t.Errorf("`%s`: %v", code, err)
		}
	}
	text := "Run `log\nverify`, or:\n\n    make demo\n    ls\n\n```sh\nmake test\necho `date`\n```\n"
	if got, want := mentions(text), []string{"make demo", "make test", "log verify"}; !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}

var (
	fence    = regexp.MustCompile("(?s)```.*?```")
	codeSpan = regexp.MustCompile("`([^`]+)`")
	makeLine = regexp.MustCompile(`(?m)^ {4,}make .*$|^make .*$`)
)

// mentions returns the calls of make in the code blocks of a document, and its code spans. TestExamples in
// cmd/aiondb-ha parses the calls of our program in code blocks.
func mentions(text string) (all []string) {
	prose := fence.ReplaceAllString(text, "")
	for _, line := range makeLine.FindAllString(prose, -1) {
		if line[0] == ' ' { // otherwise a sentence continues on this line
			all = append(all, strings.TrimSpace(line))
		}
	}
	for _, block := range fence.FindAllString(text, -1) {
		all = append(all, makeLine.FindAllString(block, -1)...)
	}
	for _, span := range codeSpan.FindAllStringSubmatch(prose, -1) {
		all = append(all, strings.Join(strings.Fields(span[1]), " "))
	}
	return all
}

// inventory is what a document may mention.
type inventory struct {
	paths    map[string]bool   // of files and directories, also without any number of leading directories
	top      map[string]bool   // the directories at the top
	words    map[string]bool   // names and flags in all files but the documents
	quoted   map[string]bool   // the strings of Go files that are one name
	declared map[string]bool   // see declarations
	packages map[string]bool   // by name
	targets  map[string]bool   // of make
	help     map[string]string // by command, such as "node add"
}

var (
	longFlag   = regexp.MustCompile(`--[a-z][a-z0-9-]*`)
	quotedWord = regexp.MustCompile(`"([a-z.]+)[",]`)
	makeTarget = regexp.MustCompile(`(?m)^([a-z][a-z0-9 -]*):`)
	helpCall   = regexp.MustCompile(`^([a-z -]+) --help\n`)
)

func endsName(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }

func takeInventory(t *testing.T) inventory {
	known := inventory{paths: map[string]bool{}, top: map[string]bool{}, words: map[string]bool{},
		quoted: map[string]bool{}, declared: declarations(t), packages: map[string]bool{}, targets: map[string]bool{},
		help: map[string]string{}}
	for _, file := range files(t) {
		parts := strings.Split(file, "/")
		known.top[parts[0]] = len(parts) > 1
		for from := range parts {
			for to := from; to < len(parts); to++ {
				known.paths[path.Join(parts[from:to+1]...)] = true
			}
		}
		// The fixtures of releases have the names of their time, and this file has wrong ones.
		if path.Ext(file) == ".md" && !slices.Contains(references, file) ||
			strings.Contains(file, "releases/testdata/") || path.Base(file) == "mentions_test.go" {
			continue
		}
		text := readFile(t, file)
		for _, name := range append(strings.FieldsFunc(text, endsName), longFlag.FindAllString(text, -1)...) {
			known.words[name] = true
		}
		switch {
		case path.Ext(file) == ".go":
			known.packages[path.Base(path.Dir(file))] = true
			for _, found := range quotedWord.FindAllStringSubmatch(text, -1) {
				known.quoted[found[1]] = true
			}
		case file == "Makefile" || path.Ext(file) == ".mk":
			for _, rule := range makeTarget.FindAllStringSubmatch(text, -1) {
				for _, target := range strings.Fields(rule[1]) {
					known.targets[target] = true
				}
			}
		}
	}
	for _, name := range otherNames {
		known.words[name] = true
	}
	// TestHelp in cmd/aiondb-ha keeps this transcript equal to the program's help.
	for _, output := range strings.Split(readFile(t, "cmd/aiondb-ha/testdata/help.txt"), "\n$ aiondb-ha ") {
		if call := helpCall.FindStringSubmatch(output); call != nil {
			known.help[call[1]] = output
		}
	}
	return known
}

var (
	sourceFile = regexp.MustCompile(`^[\w./-]*\w\.(go|md|mk)$`)
	plainPath  = regexp.MustCompile(`^[a-z]+(/[a-z_-]+)+$`)
	lowerName  = regexp.MustCompile(`^([a-z]+)\.([a-z]+)$`)
	// ourName matches names in mixed case, our variables and metrics, and flags. Names with a placeholder at their
	// end, such as AIONDB_HA_* and aiondb_ha_nodeN, do not match.
	ourName = regexp.MustCompile(
		`^([A-Za-z][a-z0-9]+(?:[A-Z][a-z0-9]+)+|AIONDB_HA_[A-Z_]*[A-Z]|aiondb_ha_[a-z_]*[a-z]|--[a-z][a-z0-9-]*[a-z])` +
			`(?:$|[=( ])`)
	shellRest = regexp.MustCompile(` (\||#|&&|>|<) .*`)
	lowerWord = regexp.MustCompile(`^[a-z][a-z|-]*$`)
)

// check returns an error if code has the form of something of ours that does not exist.
func (known inventory) check(code string) error {
	args := strings.Fields(shellRest.ReplaceAllString(code, ""))
	dir, _, _ := strings.Cut(code, "/")
	switch {
	case len(args) == 0:
	case args[0] == "sudo" && len(args) > 2 && args[1] == "-u":
		return known.check(strings.Join(args[3:], " "))
	case args[0] == "sudo":
		return known.check(strings.Join(args[1:], " "))
	case args[0] == "make":
		for _, target := range args[1:] {
			if lowerWord.MatchString(target) && !known.targets[target] {
				return fmt.Errorf("make has no target %s", target)
			}
		}
	case args[0] == "aiondb-ha":
		return known.checkCommand(args[1:])
	case known.help[args[0]] != "" && len(args) > 1:
		if args[0] != "postgres" || args[1][0] != '-' { // PostgreSQL's server has the same name
			return known.checkCommand(args)
		}
	// Pages name files of other projects, and a node's data directory has directories postgres and aiondb, too.
	case sourceFile.MatchString(code) && (dir == code || known.top[dir]),
		plainPath.MatchString(code) && known.top[dir] && dir != "postgres" && dir != "aiondb":
		if !known.paths[path.Clean(code)] {
			return fs.ErrNotExist
		}
	case lowerName.MatchString(code):
		// TestDesignPagesNameCodeThatExists checks the names with a capital letter. Those without may also be files, such
		// as fencing.json, or fields of JSON, such as credentials.fault.
		name := lowerName.FindStringSubmatch(code)
		other := known.paths[code] || known.quoted[code] || known.quoted[name[2]]
		if known.packages[name[1]] && !known.declared[code] && !other {
			return fmt.Errorf("package %s declares no %s", name[1], name[2])
		}
	case ourName.MatchString(code):
		name := ourName.FindStringSubmatch(code)[1]
		if !known.words[name] && !known.words[strings.TrimSuffix(name, "_FILE")] { // a secret may come from a file
			return fmt.Errorf("only documents have %s: correct it, or add it to otherNames", name)
		}
	}
	return nil
}

// checkCommand checks the command and the flags in the arguments of our program. Other arguments may be missing.
func (known inventory) checkCommand(args []string) error {
	if len(args) > 0 && args[0] == "help" {
		args = args[1:]
	}
	command := ""
	for _, arg := range args {
		if !lowerWord.MatchString(arg) || command != "" && !strings.Contains(known.help[command], "\nCommands:") {
			break
		}
		parent := command
		for name := range strings.SplitSeq(arg, "|") {
			if command = strings.TrimSpace(parent + " " + name); known.help[command] == "" {
				return fmt.Errorf("there is no command %q", command)
			}
		}
	}
	for _, arg := range args {
		flag, _, _ := strings.Cut(arg, "=")
		if command != "" && strings.HasPrefix(flag, "--") && flag != "--help" &&
			!slices.Contains(longFlag.FindAllString(known.help[command], -1), flag) {
			return fmt.Errorf("the command %q has no flag %s", command, flag)
		}
	}
	return nil
}

// files returns the paths of the repository's files, without what a build has made.
func files(t *testing.T) (all []string) {
	trackFiles(t)
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			if d.Type().IsRegular() {
				all = append(all, filepath.ToSlash(file))
			}
		case file != "." && file != ".ci" && d.Name()[0] == '.',
			slices.Contains([]string{"bin", "dist", "target", "node_modules"}, d.Name()):
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// documents returns the paths of all Markdown files.
func documents(t *testing.T) []string {
	return slices.DeleteFunc(files(t), func(file string) bool {
		return path.Ext(file) != ".md" || strings.Contains(file, "testdata/")
	})
}
