package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// A primary fails, because its lease file is truncated. It exits with 1 and says why, and can be started again.
func TestFailedNodeExits(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("a lease file takes Linux")
	}
	n := startNodes(t, 3, "AIONDB_HA_LEASE_FILE=lease")
	n.makePrimary(1)
	n.Excuse(1)
	n.must(os.Truncate(filepath.Join(n.Node(1).StateDir(), "lease"), 0))
	ended := n.WaitExit(within(t, patience), 1)
	output, err := os.ReadFile(n.Node(1).LogPath)
	n.must(err)
	if exit, is := errors.AsType[*exec.ExitError](ended); !is || exit.ExitCode() != 1 ||
		!strings.Contains(string(output), "\naiondb-ha: this node has failed: cannot write its files: the lease file") {
		t.Fatalf("the node has ended with %v:\n%s", ended, output)
	}
	n.must(n.Start(1))
	settle(t, n.Cluster)
}
