package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// diskBytes is the size of a file system that can be frozen.
const diskBytes = 64 << 20

// hangNoticed limits the time until a primary whose disk hangs is replaced. It is ten times
// what that usually takes, and less than the time until some other write notices the disk.
const hangNoticed = 15 * time.Second

// freezer gives every node a file system of its own. No write to a frozen file system returns,
// as on a disk that hangs.
type freezer struct {
	t      *testing.T
	dirs   map[protocol.NodeID]string
	frozen map[protocol.NodeID]bool
}

// newFreezer mounts the file systems, or skips the test if that is not possible. They are
// unmounted when the test ends.
func newFreezer(t *testing.T, c *localcluster.Cluster) *freezer {
	t.Helper()
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		t.Skip("freezing a file system takes Linux and root")
	}
	f := &freezer{t: t, dirs: map[protocol.NodeID]string{}, frozen: map[protocol.NodeID]bool{}}
	for _, n := range c.Nodes() {
		image := filepath.Join(t.TempDir(), "disk")
		if err := os.WriteFile(image, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.Truncate(image, diskBytes), os.MkdirAll(n.DataDir, 0o700)); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"mkfs.ext4", "-q", "-F", image}, {"mount", "-o", "loop", image, n.DataDir}} {
			if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
				t.Skipf("no file system to freeze: %v: %v\n%s", args, err, out)
			}
		}
		f.dirs[n.ID] = n.DataDir
		t.Cleanup(func() {
			if out, err := exec.Command("umount", n.DataDir).CombinedOutput(); err != nil {
				t.Errorf("umount: %v\n%s", err, out)
			}
		})
	}
	// A process that waits for a frozen file system cannot be killed.
	t.Cleanup(func() {
		for id := range f.frozen {
			f.thaw(id)
		}
		c.Shutdown(true)
	})
	return f
}

func (f *freezer) freeze(id protocol.NodeID) {
	f.t.Helper()
	f.frozen[id] = true
	if out, err := exec.Command("fsfreeze", "--freeze", f.dirs[id]).CombinedOutput(); err != nil {
		f.t.Fatalf("fsfreeze: %v\n%s", err, out)
	}
}

func (f *freezer) thaw(id protocol.NodeID) {
	f.t.Helper()
	if !f.frozen[id] {
		return
	}
	f.frozen[id] = false
	if out, err := exec.Command("fsfreeze", "--unfreeze", f.dirs[id]).CombinedOutput(); err != nil {
		f.t.Errorf("fsfreeze: %v\n%s", err, out)
	}
}

// When the disk of a primary hangs, another node becomes primary, with or without writes. No
// write is lost, and the node becomes a replica when its disk works again.
func TestHungDisk(t *testing.T) {
	for _, name := range []string{"under load", "idle"} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3)
			disks := newFreezer(t, c)
			if err := c.StartAll(); err != nil {
				t.Fatal(err)
			}
			primary := settle(t, c)
			ctx := within(t, 2*time.Minute)
			var load *localcluster.Load
			if name != "idle" {
				load = newLoad(t, c)
				if err := load.WaitAcks(ctx, 100); err != nil {
					t.Fatal(err)
				}
			}
			began := time.Now()
			disks.freeze(primary.NodeID)
			next, err := c.WaitPrimary(within(t, hangNoticed), primary.Epoch)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%s: another primary was seen %v after the disk hung", name, time.Since(began).Round(time.Millisecond))
			if next.Epoch <= primary.Epoch {
				t.Errorf("epoch %d after epoch %d", next.Epoch, primary.Epoch)
			}
			if load != nil {
				if _, err := load.WaitEpoch(ctx, primary.Epoch); err != nil {
					t.Fatal(err)
				}
				gap, _, _ := localcluster.Interruption(load.Acks(), primary.Epoch)
				t.Logf("%s: %v without an acknowledgement", name, gap.Round(time.Millisecond))
			}
			disks.thaw(primary.NodeID)
			if load != nil {
				if err := load.WaitAcks(ctx, 50); err != nil {
					t.Fatal(err)
				}
				if err := load.Close(); err != nil {
					t.Fatal(err)
				}
			}
			last := settle(t, c)
			if load != nil {
				data, err := c.Dump(ctx, last.NodeID)
				if err != nil {
					t.Fatal(err)
				}
				checkRecord(t, load.Acks(), data)
			}
		})
	}
}
