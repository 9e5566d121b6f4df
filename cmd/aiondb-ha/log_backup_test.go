package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

func TestLogBackupOfADirectoryInUse(t *testing.T) {
	d := newLogDir(t)
	store, err := jsonlstore.Open(d.path, foreignCommands)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	to := filepath.Join(t.TempDir(), "new", "copy")
	if code, out, errs := d.run("", "log", "backup", d.path, to); code != 0 || !strings.Contains(out, "7, index 1 to 7") {
		t.Fatalf("%d\n%s\n%s", code, out, errs)
	}
	_, want, _ := d.run("", "log", "cat", "--json", d.path)
	if code, out, errs := d.run("", "log", "cat", "--json", to); code != 0 || out != want {
		t.Errorf("the copy is\n%s\n%s, want\n%s", out, errs, want)
	}
	if code, _, errs := d.run("", "log", "backup", d.path, to); code != 1 || !strings.Contains(errs, "another name") {
		t.Errorf("onto the first copy: %d, %s", code, errs)
	}
}
