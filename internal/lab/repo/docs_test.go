package repo

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Every test and mutant that the manual names exists.
func TestNamesInTheManual(t *testing.T) {
	var doc string
	for _, page := range documents(t) {
		doc += strings.Join(strings.Fields(readFile(t, page)), " ") // a name may continue on the next line
	}
	var tests strings.Builder
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != "." {
			return err
		}
		if strings.HasSuffix(path, "_test.go") || strings.Contains(path, "storetest") && strings.HasSuffix(path, ".go") {
			text, err := os.ReadFile(path)
			tests.Write(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	all, found := tests.String(), 0
	for _, name := range regexp.MustCompile("`(Test\\w+)`").FindAllStringSubmatch(doc, -1) {
		if found++; !strings.Contains(all, "func "+name[1]+"(") {
			t.Errorf("the manual names %s, which does not exist", name[1])
		}
	}
	for _, part := range regexp.MustCompile(`(?:mutants?|storetest) (\*[^.|]*\*)`).FindAllStringSubmatch(doc, -1) {
		for _, name := range regexp.MustCompile(`\*([^*]+)\*`).FindAllStringSubmatch(part[1], -1) {
			if found++; !strings.Contains(all, `"`+name[1]+`"`) {
				t.Errorf("the manual names %q, which does not exist", name[1])
			}
		}
	}
	if found < 40 {
		t.Errorf("only %d names found: does this test still match the form of the document?", found)
	}
}

// heading matches a heading of a Markdown document, and link a link, but not one to another site.
var (
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	link    = regexp.MustCompile(`\]\(([^):]*)\)`)
)

// Every link in the documents leads to a file and a heading that exist.
func TestLinks(t *testing.T) {
	for _, document := range documents(t) {
		for _, found := range link.FindAllStringSubmatch(readFile(t, document), -1) {
			file, anchor, _ := strings.Cut(found[1], "#")
			target := document
			if file != "" {
				target = filepath.Join(filepath.Dir(document), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: a dead link: %v", document, err)
				continue
			}
			if anchor != "" && !slices.Contains(anchors(readFile(t, target)), anchor) {
				t.Errorf("%s links to %s, which has no heading #%s", document, target, anchor)
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	index := readFile(t, "docs/README.md")
	for _, page := range pages(t) {
		if !strings.Contains(index, "]("+strings.TrimPrefix(page, "docs/")+")") {
			t.Errorf("docs/README.md lacks %s", page)
		}
	}
}

// Every page that a message, a comment or an example names exists, and so does its heading.
func TestPagesNamedInCode(t *testing.T) {
	out, err := exec.Command("git", "grep", "-IoE", `docs/[A-Za-z0-9/-]+\.md(#[a-z0-9_-]+)?`).Output()
	if err != nil {
		t.Skipf("this is no git checkout: %v", err)
	}
	for line := range strings.Lines(string(out)) {
		file, page, _ := strings.Cut(strings.TrimSpace(line), ":")
		page, anchor, _ := strings.Cut(page, "#")
		if _, err := os.Stat(page); err != nil {
			t.Errorf("%s names %s, which does not exist", file, page)
		} else if anchor != "" && !slices.Contains(anchors(readFile(t, page)), anchor) {
			t.Errorf("%s names %s, which has no heading #%s", file, page, anchor)
		}
	}
}

// The library, the packages and images in the examples, and the changelog have the number that the binary prints.
func TestReleaseNumberIsTheSameEverywhere(t *testing.T) {
	number := regexp.MustCompile(
		`(?m)(?:^var version = "|^VERSION=|aiondb-ha_|image: aiondb-ha[a-z-]*:)v(\d+\.\d+\.\d+)`)
	own := number.FindStringSubmatch(readFile(t, "cmd/aiondb-ha/main.go"))
	if own == nil {
		t.Fatal("cmd/aiondb-ha/main.go has no version")
	}
	for _, file := range append(documents(t), "capi/node.go", "tools/machines", "deploy/kubernetes/aiondb-ha.yml",
		"deploy/kubernetes/application.yml") {
		for _, found := range number.FindAllStringSubmatch(readFile(t, file), -1) {
			if found[1] != own[1] {
				t.Errorf("%s has %s, but this release is %s", file, found[0], own[1])
			}
		}
	}
	if !strings.Contains(readFile(t, "CHANGELOG.md"), "\n## "+own[1]+"\n") {
		t.Errorf("CHANGELOG.md has no section %s", own[1])
	}
}

// pages returns the paths of the manual's pages.
func pages(t *testing.T) []string {
	paths, err := filepath.Glob("docs/*/*.md")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no pages in docs: %v", err)
	}
	return paths
}

// anchors returns the names by which links refer to the headings of a document.
func anchors(document string) (names []string) {
	for _, found := range heading.FindAllStringSubmatch(document, -1) {
		name := regexp.MustCompile(`[^\w\- ]`).ReplaceAllString(strings.ToLower(found[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}
