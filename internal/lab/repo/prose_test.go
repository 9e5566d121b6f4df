package repo

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxLineLen bounds a line of code or prose, in characters.
const maxLineLen = 120

// clumsy matches constructions that are hard to read, in any text.
var clumsy = map[string]*regexp.Regexp{
	`"whom"`: regexp.MustCompile(`(?i)\bwhom\b`),
	// "has the file be removed", also across the lines of a comment.
	`"has … be"`: regexp.MustCompile(`(?i)\b(has|have|having)((\s|//)+[\w']+){1,6}?(\s|//)+be\b`),
}

// modal matches a "be" that does not belong to the "has" before it, as in "has to be".
var modal = regexp.MustCompile(`(?i)\b(to|must|can|cannot|could|may|might|will|would|shall|should|never|not|also|still)(\s|//)+be$`)

// TestProse keeps long lines and the worst constructions out of code, comments and
// documents. Tables in Markdown may have long lines.
func TestProse(t *testing.T) {
	trackFiles(t)
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && file != "." && (strings.HasPrefix(name, ".") || name == "testdata" || name == "bin"):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains([]string{".go", ".md", ".sh", ".yml", ".mod", ".rs", ".c", ".h"}, path.Ext(name)) &&
			name != "Makefile",
			name == "prose_test.go":
			return nil
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for i, line := range strings.Split(string(text), "\n") {
			table := path.Ext(file) == ".md" && strings.HasPrefix(line, "|")
			if n := utf8.RuneCountInString(line); n > maxLineLen && !table {
				t.Errorf("%s:%d: %d characters, at most %d are allowed", file, i+1, n, maxLineLen)
			}
		}
		for what, pattern := range clumsy {
			for _, at := range pattern.FindAllIndex(text, -1) {
				if found := text[at[0]:at[1]]; !modal.Match(found) {
					t.Errorf("%s:%d: %q: rewrite %s", file, 1+bytes.Count(text[:at[0]], []byte("\n")), found, what)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
