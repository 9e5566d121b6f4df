package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// smallDisk is the size of a disk that a test fills, in MiB. An empty log takes 16 MiB.
const smallDisk = 64

// moveToSmallDisk restarts a node with its state directory on a file system of its own, which fillDisk can fill.
func (n *nodes) moveToSmallDisk(id protocol.NodeID) {
	n.t.Helper()
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		n.t.Skip("a small file system takes Linux and root")
	}
	n.must(n.Kill(id))
	dir := filepath.Join(n.Node(id).DataDir, "ha")
	old := dir + ".old"
	n.must(errors.Join(os.Rename(dir, old), os.Mkdir(dir, 0o700)))
	options := fmt.Sprintf("size=%dm,mode=0700", smallDisk)
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", options, "tmpfs", dir).CombinedOutput(); err != nil {
		n.t.Skipf("no small file system: mount: %v\n%s", err, out)
	}
	n.t.Cleanup(func() {
		n.Shutdown(true)
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			n.t.Errorf("umount: %v\n%s", err, out)
		}
	})
	n.must(os.CopyFS(dir, os.DirFS(old)))
	for _, path := range []string{"", "node-" + id.String()} {
		n.must(os.Chmod(filepath.Join(dir, path), 0o700)) // CopyFS leaves modes to the umask
	}
	n.must(n.Start(id))
	settle(n.t, n.Cluster)
}

// fillDisk leaves no room on the disk of a node's state directory.
func (n *nodes) fillDisk(id protocol.NodeID) {
	n.t.Helper()
	f, err := os.Create(filepath.Join(n.Node(id).DataDir, "ha", "filler"))
	n.must(err)
	defer f.Close()
	for piece := make([]byte, 4096); ; {
		if _, err := f.Write(piece); errors.Is(err, syscall.ENOSPC) {
			return
		} else if err != nil {
			n.t.Fatal(err)
		}
	}
}

// The primary dies while the state disk of another node is full. There is a new primary.
func TestVoterWithFullDiskCanPromise(t *testing.T) {
	slow(t)
	const bound = 8 * time.Second
	n := startNodes(t, 3)
	n.moveToSmallDisk(3)
	takeover := func() (time.Duration, bool) {
		n.makePrimary(1)
		before, err := n.Status(t.Context(), 1)
		n.must(err)
		n.must(n.Kill(1))
		return n.primaryWithin(bound, before.Epoch)
	}
	if took, ok := takeover(); !ok {
		t.Fatalf("control: no primary after %v with room on all disks", took)
	}
	n.must(n.Start(1))
	settle(t, n.Cluster)
	n.fillDisk(3)
	if took, ok := takeover(); !ok {
		t.Errorf("no primary for %v, with two of three nodes running", took)
	}
}

// A node whose state disk is full reports that, and its readiness probe fails.
func TestFullDiskIsVisible(t *testing.T) {
	slow(t)
	const bound = 5 * time.Second
	n := startNodes(t, 3)
	n.moveToSmallDisk(1)
	visible := func() bool {
		r, err := n.ask(within(t, patience), 1, http.MethodGet, "/v1/status", "")
		n.must(err)
		var status struct{ Warnings []string }
		r.decode(t, &status)
		for _, warning := range status.Warnings {
			if regexp.MustCompile(`\b(space|full)\b`).MatchString(warning) {
				return n.probe("/ready") == http.StatusServiceUnavailable
			}
		}
		return false
	}
	if visible() {
		t.Fatal("control: the node warns of a disk that has room")
	}
	n.fillDisk(1)
	if !holdsWithin(t, bound, visible) {
		t.Errorf("a full disk is not reported: /ready %d, or no warning, after %v", n.probe("/ready"), bound)
	}
}

// A node can be started while its state disk is full, and takes part.
func TestNodeStartsWithFullDisk(t *testing.T) {
	n := startNodes(t, 3)
	n.moveToSmallDisk(3)
	n.must(n.Kill(3))
	n.fillDisk(3)
	n.must(n.Start(3))
	settle(t, n.Cluster) // fails if the node has ended
}
