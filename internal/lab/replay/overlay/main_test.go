package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A Go that cannot use the overlay is no failure: the tests run without it.
func TestUnfitGo(t *testing.T) {
	changed := t.TempDir()
	first := filepath.Join(changed, "src", edits[0].file)
	if err := errors.Join(os.MkdirAll(filepath.Dir(first), 0o700), os.WriteFile(first, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for goroot, want := range map[string]string{
		"/cache/golang.org/toolchain": "module cache",
		t.TempDir():                   "no such file",
		changed:                       "Adapt the edits",
	} {
		if _, err := edited(goroot, "/cache"); !errors.Is(err, errUnfit) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", goroot, err, want)
		}
	}
}
