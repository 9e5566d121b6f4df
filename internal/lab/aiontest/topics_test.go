package aiontest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// kind is a group of statements that run together. testdata/programs/README.md describes their text.
type kind struct {
	name       string
	alone      bool // it runs in no transaction, and beside no other kind
	forgotten  bool // a start loses its effect by design
	statements []string
	probes     []string
}

// topic is a setup, and the kinds of statements that use its objects.
type topic struct {
	setup *kind
	kinds []*kind
}

func readTopics(t *testing.T) (topics []topic) {
	files, _ := filepath.Glob("testdata/programs/*.sql")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		last := &kind{name: "setup of " + strings.TrimSuffix(filepath.Base(file), ".sql")}
		next := topic{setup: last}
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			switch header, name, _ := strings.Cut(line, ": "); {
			case header == "-- kind", header == "-- alone", header == "-- forgotten":
				last = &kind{name: name, alone: header != "-- kind", forgotten: header == "-- forgotten"}
				next.kinds = append(next.kinds, last)
			case line == "", strings.HasPrefix(line, "--"):
			case line[0] == '?', line[0] == '!':
				last.probes = append(last.probes, line)
			default:
				last.statements = append(last.statements, line)
			}
		}
		topics = append(topics, next)
	}
	return topics
}
