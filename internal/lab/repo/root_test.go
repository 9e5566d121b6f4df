package repo

import (
	"strings"
	"testing"
)

// maxRootEntries keeps the top of the repository short enough to read.
const maxRootEntries = 65

func TestRootStaysSmall(t *testing.T) {
	entries := map[string]bool{".git": true, ".cargo": true, "bin": true, "dist": true} // files leaves these out
	for _, file := range files(t) {
		top, _, _ := strings.Cut(file, "/")
		entries[top] = true
	}
	if len(entries) > maxRootEntries {
		t.Errorf("the root has %d entries, at most %d are allowed: put logic into the package whose job it is, and "+
			"tests of whole nodes into internal/lab/embedded", len(entries), maxRootEntries)
	}
}
