package repo

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests at the top of the repository, where their paths begin.
func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

// trackFiles tells go test where relative paths begin. It misses the change of directory in TestMain, and would
// repeat a cached result after a document has changed.
func trackFiles(t *testing.T) {
	t.Helper()
	if err := os.Chdir("."); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	trackFiles(t)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
