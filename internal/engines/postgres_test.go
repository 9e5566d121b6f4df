package engines

import (
	"os"
	"path/filepath"
	"testing"
)

// systemd makes a directory in memory for the service, and sets RUNTIME_DIRECTORY to it.
func TestLeaseFileInTheRuntimeDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("RUNTIME_DIRECTORY", dir+":/run/other")
	if path, err := leaseFile("/data", 1); err != nil || filepath.Dir(path) != dir {
		t.Errorf("%s, %v, want a file in %s", path, err, dir)
	}
}

func TestOnlyANodeThatNeverHadTheGuardDoesWithoutALease(t *testing.T) {
	dir := t.TempDir()
	if !mayDoWithoutGuard(dir, errNoLeaseDir) || mayDoWithoutGuard(dir, nil) || mayDoWithoutGuard(dir, os.ErrPermission) {
		t.Error("a new node does without the guard for another reason than a missing directory")
	}
	if err := os.WriteFile(filepath.Join(dir, "had-guard"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if mayDoWithoutGuard(dir, errNoLeaseDir) {
		t.Error("a node gives its guard up")
	}
}
