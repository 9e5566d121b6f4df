package repo

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Every test and mutant that docs/failover.md names exists.
func TestNamesInFailoverDoc(t *testing.T) {
	raw, err := os.ReadFile("docs/failover.md")
	if err != nil {
		t.Fatal(err)
	}
	doc := strings.Join(strings.Fields(string(raw)), " ") // a name may continue on the next line
	var tests strings.Builder
	err = filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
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
			t.Errorf("docs/failover.md names %s, which does not exist", name[1])
		}
	}
	for _, part := range regexp.MustCompile(`(?:mutants?|storetest) (\*[^.|]*\*)`).FindAllStringSubmatch(doc, -1) {
		for _, name := range regexp.MustCompile(`\*([^*]+)\*`).FindAllStringSubmatch(part[1], -1) {
			if found++; !strings.Contains(all, `"`+name[1]+`"`) {
				t.Errorf("docs/failover.md names %q, which does not exist", name[1])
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

// Every link in the documents leads to a file and a heading that exist. The guides in the Debian package link only to
// what the package has.
func TestLinks(t *testing.T) {
	guides := regexp.MustCompile(`docs/[\w-]+\.md`).FindAllString(readFile(t, "tools/release"), -1)
	if len(guides) < 3 {
		t.Errorf("tools/release packages only the guides %v", guides)
	}
	documents, err := filepath.Glob("docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, document := range append(documents, "README.md", "SECURITY.md", "CONTRIBUTING.md") {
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
			if slices.Contains(guides, document) && !slices.Contains(guides, target) && target != "CHANGELOG.md" &&
				!strings.HasPrefix(target, "deploy/") {
				t.Errorf("%s links to %s, which is not in the Debian package", document, target)
			}
		}
	}
}

// anchors returns the names by which links refer to the headings of a document.
func anchors(document string) (names []string) {
	for _, found := range heading.FindAllStringSubmatch(document, -1) {
		name := regexp.MustCompile(`[^\w\- ]`).ReplaceAllString(strings.ToLower(found[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}
