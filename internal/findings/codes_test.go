package findings

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The status and the alerts link to these sections.
func TestEveryCodeHasASectionInTheRunbook(t *testing.T) {
	page, err := os.ReadFile("../../docs/runbooks/findings.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := map[string]string{}
	for _, section := range strings.Split(string(page), "\n### ")[1:] {
		code, text, _ := strings.Cut(section, "\n\n")
		if Runbook(code) == "" || sections[code] != "" {
			t.Errorf("docs/runbooks/findings.md has a section %q, which is no code or has one already", code)
		}
		sections[code], _, _ = strings.Cut(text, "\n#")
	}
	for _, k := range kinds {
		if advice, has := strings.CutPrefix(strings.ToLower(sections[k.code]), string(k.severity)+". "); !has ||
			len(strings.Fields(advice)) < 3 {
			t.Errorf("docs/runbooks/findings.md needs a section \"### %s\" with the word %q, and then what to do",
				k.code, k.severity+".")
		}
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

func TestEveryCodeIsListed(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	source := read("codes.go") + read("codes/codes.go")
	named, listed := []string{DatabaseUpdated}, []string{}
	for _, constant := range regexp.MustCompile(`= "(\w+)"`).FindAllStringSubmatch(source, -1) {
		named = append(named, constant[1])
	}
	for _, k := range kinds {
		listed = append(listed, k.code)
	}
	slices.Sort(named)
	slices.Sort(listed)
	if !slices.Equal(named, slices.Compact(listed)) {
		t.Errorf("the constants are\n%q\nand kinds has\n%q", named, listed)
	}
}
