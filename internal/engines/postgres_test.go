package engines

import (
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
