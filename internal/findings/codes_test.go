package findings

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The guide explains every warning, and no other.
func TestGuideExplainsWarnings(t *testing.T) {
	page, err := os.ReadFile("../../docs/runbooks/findings.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "\n| warning |")
	table, _, _ = strings.Cut(table, "\n\n")
	var explained, all []string
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]*[^|-]) \|`).FindAllStringSubmatch(table, -1) {
		explained = append(explained, row[1])
	}
	for _, k := range kinds {
		all = append(all, k.begins...)
	}
	slices.Sort(explained)
	slices.Sort(all)
	if !slices.Equal(explained, all) {
		t.Errorf("the table in docs/runbooks/findings.md has the warnings\n%s\nand the code has\n%s",
			strings.Join(explained, "\n"), strings.Join(all, "\n"))
	}
}

// Alerts and scripts name the codes. Add a new one to the file, and remove none.
func TestCodesAreStable(t *testing.T) {
	text, err := os.ReadFile("testdata/codes.txt")
	var codes []string
	for _, k := range kinds {
		codes = append(codes, k.code)
		if plain := strings.HasSuffix(k.code, "_warning"); k.severity == "" || (k.next == "") != plain {
			t.Errorf("%s has the severity %q and the next step %q", k.code, k.severity, k.next)
		}
	}
	if !slices.Equal(codes, strings.Fields(string(text))) {
		t.Errorf("testdata/codes.txt differs from %q (%v)", codes, err)
	}
}

func TestTextsOfOlderNodesGetTheirCodes(t *testing.T) {
	for _, k := range kinds {
		for _, begin := range k.begins {
			text := strings.ReplaceAll(begin, "…", "2") + ": node 3 warns: node 4 does not answer"
			if got := Received(nil, 2, text); got[0].Code != k.code {
				t.Errorf("%q is %s, want %s", text, got[0].Code, k.code)
			}
		}
	}
}

func TestEveryCodeIsListedAndInTheGuide(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	guide, source := read("../../docs/runbooks/findings.md"), read("codes.go")+read("codes/codes.go")
	named, listed := []string{DatabaseUpdated}, []string{}
	for _, constant := range regexp.MustCompile(`= "(\w+)"`).FindAllStringSubmatch(source, -1) {
		named = append(named, constant[1])
	}
	for _, k := range kinds {
		listed = append(listed, k.code)
		want := "`" + k.code + "`"
		if strings.HasPrefix(k.code, "postgres_") || strings.HasPrefix(k.code, "aiondb_") {
			want = string(k.severity) + " .*" + want
		}
		if !regexp.MustCompile(want).MatchString(guide) {
			t.Errorf("docs/runbooks/findings.md has no line like %s", want)
		}
	}
	slices.Sort(named)
	slices.Sort(listed)
	if !slices.Equal(named, slices.Compact(listed)) {
		t.Errorf("the constants are\n%q\nand kinds has\n%q", named, listed)
	}
}
