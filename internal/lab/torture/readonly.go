package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// loopDiskSize is the size of a loopDisk. Its image is sparse.
	loopDiskSize = "16G"
	// diskCommandTimeout limits each command that makes, copies or mounts a loopDisk.
	diskCommandTimeout = 2 * time.Minute
	// failureTimeout is how long a node on a read-only file system may take to notice that, and to end.
	failureTimeout = 3*time.Second + endGrace
)

// breakDisk makes the file system of a node read-only, as ext4 does after an error. The node must end with status 1
// and say why. Its disk is then repaired, which loses what was not synced, and it starts again.
//
// Only this fault needs such a file system, so the node moves to it first.
func (j *injector) breakDisk(ctx context.Context, s Step, id protocol.NodeID) error {
	if err := j.terminate(id); err != nil {
		return err
	}
	disk := loopDisk{j.cluster.Node(id).DataDir}
	if err := disk.moveIn(); err != nil {
		return errors.Join(err, j.start(id))
	}
	err := j.failOn(ctx, s, id, disk)
	if j.cluster.Running(id) {
		err = errors.Join(err, j.kill(id))
	}
	if stuck := disk.moveOut(); stuck != nil {
		return errors.Join(err, stuck)
	}
	return errors.Join(err, j.start(id))
}

// failOn starts a node on disk, and makes that read-only. The end of the run does not interrupt the wait for the node.
func (j *injector) failOn(ctx context.Context, s Step, id protocol.NodeID, disk loopDisk) error {
	if err := j.start(id); err != nil {
		return err
	}
	whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), j.scaled(wholeTimeout))
	defer cancel()
	if _, err := j.waitWhole(whole); err != nil {
		return err
	}
	j.aim(whole, s, id)
	if _, err := j.waitWhole(whole); err != nil {
		return err
	}
	log := j.cluster.Node(id).LogPath
	before, err := os.Stat(log)
	if err != nil {
		return err
	}
	j.cluster.Excuse(id)
	if err := disk.abort(); err != nil {
		return err
	}
	j.down[id] = j.disrupt(Down, id, protocol.NoNode)
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), j.scaled(failureTimeout))
	defer cancel()
	ended := j.cluster.WaitExit(ending, id)
	output, err := os.ReadFile(log)
	if err != nil {
		return err
	}
	if wrong := wrongEnd(ended, string(output[before.Size():])); wrong != "" {
		j.violation("node %d on a read-only file system %s", id, wrong)
	}
	hold(ctx, s.For)
	return nil
}

// wrongEnd describes how a node has not ended as a failed one should, or returns "". ended is the result of the wait
// for its process.
func wrongEnd(ended error, output string) string {
	if exit, is := errors.AsType[*exec.ExitError](ended); !is || exit.ExitCode() != 1 {
		return fmt.Sprintf("did not end with status 1 within %v: %v", failureTimeout, ended)
	}
	if !strings.Contains(output, "\naiondb-ha: "+failstop.ErrFailed.Error()) {
		return "ended without saying that it has failed"
	}
	if strings.Contains(output, "free space") || strings.Contains(output, "free some space") {
		return "advised to free space"
	}
	return ""
}

// loopDisk is an ext4 file system on a loop device, which stands in for a directory. Use it only in a sandbox, whose
// mounts end with the process.
type loopDisk struct{ dir string }

// canBreak reports whether this machine can mount a loopDisk and make it read-only.
var canBreak = sync.OnceValue(func() bool {
	temp, err := os.MkdirTemp("", "aiondb-ha-loop-")
	if err != nil {
		return false
	}
	defer func() { _ = os.RemoveAll(temp) }()
	disk := loopDisk{filepath.Join(temp, "disk")}
	return os.Mkdir(disk.dir, 0o700) == nil && disk.moveIn() == nil && errors.Join(disk.abort(), disk.moveOut()) == nil
})

func (d loopDisk) image() string { return d.dir + ".img" }

// moveIn mounts a new file system with a copy of the directory in its place.
func (d loopDisk) moveIn() error {
	err := d.run(`truncate -s "$SIZE" "$IMAGE"
		"$MKFS" -q -E lazy_itable_init,lazy_journal_init,nodiscard "$IMAGE"
		mkdir "$ASIDE"
		mount -o loop,noinit_itable "$IMAGE" "$ASIDE"
		trap 'umount "$ASIDE"' EXIT
		rmdir "$ASIDE/lost+found"
		cp -a "$DIR/." "$ASIDE"
		sync -f "$ASIDE"
		mount --bind "$ASIDE" "$DIR"`)
	if _ = os.Remove(d.dir + ".aside"); err != nil {
		_ = os.Remove(d.image())
	}
	return err
}

// abort makes the file system read-only while its files are open.
func (d loopDisk) abort() error { return d.run(`mount -o remount,abort "$DIR"`) }

// moveOut mounts the file system again, which replays its journal, and replaces the directory's contents by its own.
// The unmount fails if a process of the node or of its database is left.
func (d loopDisk) moveOut() error {
	return d.run(`umount "$DIR"
		mkdir "$ASIDE"
		mount -o loop,noinit_itable "$IMAGE" "$ASIDE"
		find "$DIR" -mindepth 1 -delete
		cp -a "$ASIDE/." "$DIR"
		umount "$ASIDE"
		rmdir "$ASIDE"
		rm "$IMAGE"`)
}

// run runs a shell script that stops at the first error.
func (d loopDisk) run(script string) error {
	ctx, cancel := context.WithTimeout(context.Background(), diskCommandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Env = append(os.Environ(), "DIR="+d.dir, "IMAGE="+d.image(), "ASIDE="+d.dir+".aside", "SIZE="+loopDiskSize,
		"MKFS="+network.Tool("mkfs.ext4"))
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("the loop disk at %s: %w: %s", d.dir, err, strings.TrimSpace(string(said)))
	}
	return nil
}
