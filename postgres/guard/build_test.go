package guard

import (
	"os"
	"runtime"
	"strings"
	"testing"
)

// The tests of internal/proxy load what Install has built into a real server.
func TestInstallNamesWhatIsMissing(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("aiondb_guard works only on Linux")
	}
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want string) {
		t.Helper()
		if _, err := Install(t.Context(), dir, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	expect("has no PostgreSQL server")
	write("postgres", "#!/bin/sh\necho 'postgres (PostgreSQL) 16.4 (Debian)'\n")
	expect("postgresql-server-dev-16")
	write("pg_config", "#!/bin/sh\nfor flag; do dirname \"$0\"; done\n")
	expect("postgresql-server-dev-16")
	write("pg_config.h", "#define PG_VERSION_NUM 160005\n")
	expect("has version 16.4, and its headers in " + dir + " have 16.5")
	write("pg_config.h", "#define PG_VERSION_NUM 160004\n")
	t.Setenv("CC", dir+"/cc")
	expect("install the packages gcc")
	t.Setenv("CC", "false")
	expect("build aiondb_guard with false")
	if left, _ := os.ReadDir(dir); len(left) != 3 {
		t.Errorf("failed builds have left files: %v", left)
	}
}
