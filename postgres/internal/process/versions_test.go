package process

import (
	"os"
	"path/filepath"
	"testing"
)

func TestVersionIsAskedOnceForEachProgram(t *testing.T) {
	dir := t.TempDir()
	program, runs := filepath.Join(dir, "postgres"), filepath.Join(dir, "runs")
	var c versionCache
	for i, version := range []string{"15.9", "15.10"} {
		if err := os.WriteFile(program, []byte("#!/bin/sh\necho >> "+runs+"; printf "+version), 0o700); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if got, err := c.ask(program); err != nil || string(got) != version {
				t.Fatalf("got %q, want %s: %v", got, version, err)
			}
		}
		if lines, err := os.ReadFile(runs); err != nil || len(lines) != i+1 {
			t.Fatalf("%d runs, want %d: %v", len(lines), i+1, err)
		}
	}
}
