// Package statedir opens the files of a node: the log and Raft's state, the snapshots,
// the durable floor, the lease file, and a file that shows whether the disk completes
// writes.
package statedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// snapshotsKept is how many snapshots of the replicated state are kept.
const snapshotsKept = 2

// Config names the files.
type Config struct {
	Dir       string
	FloorPath string        // fencing.json
	LeasePath string        // "": no lease file
	Lease     time.Duration // D, for the lease file; Identity.Timing takes precedence
	KeyID     string        // of the secret in use; see MayHaveUsed
	Logger    hclog.Logger
}

// Files are the open files of a node.
type Files struct {
	Log       *jsonlstore.Store
	Snapshots raft.SnapshotStore
	Floor     *fencing.Floor
	Lease     *leasefile.Writer // nil: no lease file
	Probe     *Probe
	Room      *Room
	Identity  core.Identity // as it was when the directory was opened
	Memo      core.Memo     // likewise

	dir string
}

// Open opens the files, and creates those of a new node. After an error nothing is open.
//
// The floor is read first, because that changes nothing on disk. With a lease file, a
// database that an earlier run of this node led stops being primary during Open. ctx
// bounds the wait for that.
func Open(ctx context.Context, c Config) (*Files, error) {
	floor, err := fencing.OpenFloor(c.FloorPath)
	switch {
	case errors.Is(err, fs.ErrPermission): // a new directory would lack the log and the vote
		err = fmt.Errorf("%w: allow this user to read and write there", err)
	case errors.Is(err, syscall.ENOTDIR):
		err = fmt.Errorf("%w: a file is in the way: remove it, or choose another directory", err)
	}
	if err != nil {
		return nil, err
	}
	log, err := jsonlstore.Open(c.Dir, jsonlstore.WithForeignCommands(command.Normalize))
	if err != nil {
		return nil, err
	}
	f := &Files{dir: c.Dir, Log: log, Floor: floor, Probe: &Probe{Disk: vfs.OS{}, path: filepath.Join(c.Dir, probeName)},
		Room: &Room{Disk: vfs.OS{}, path: filepath.Join(c.Dir, roomName)}}
	if err := f.openRest(ctx, c); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (f *Files) openRest(ctx context.Context, c Config) (err error) {
	if err := recordSecret(c.Dir, c.KeyID); err != nil { // a node must start on a full disk too
		c.Logger.Warn("cannot record the key ID of the secret; the next start tries again", "error", err)
	}
	if err := core.PrepareFloor(f.Floor, f.Log); errors.Is(err, core.ErrFloorLost) {
		return fmt.Errorf("%s has been in use, and %w, or set the fencing token path to its location", c.Dir, err)
	} else if err != nil {
		return err
	}
	if err := removeParts(c.Dir); err != nil {
		return fmt.Errorf("remove incomplete snapshots: %w", err)
	}
	if f.Identity, err = loadIdentity(c.Dir); err != nil {
		return err
	}
	if f.Memo, err = loadMemo(c.Dir); err != nil {
		return err
	}
	f.Snapshots, err = openSnapshots(c.Dir, c.Logger.Named("raft"))
	if err != nil {
		return fmt.Errorf("open the snapshots in %s: %w", c.Dir, err)
	}
	if err := f.checkLogStart(); err != nil {
		return err
	}
	if c.LeasePath == "" {
		return nil
	}
	return f.showLease(ctx, c)
}

// removeParts removes incomplete snapshots, which a crash leaves. hashicorp/raft ignores
// them but does not delete them.
func removeParts(dir string) error {
	dir = filepath.Join(dir, "snapshots")
	found, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range found {
		if strings.HasSuffix(entry.Name(), incompleteSuffix) {
			if err := os.RemoveAll(filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// showLease opens the lease file. It must be done before other nodes hear from this one:
// from then on a database that reads the file, and may have been led by an earlier run of
// this node, is not primary. If the file is new, the database may still read one that was
// removed, so the lease in that file has to expire first.
func (f *Files) showLease(ctx context.Context, c Config) error {
	lease := c.Lease
	if t := f.Identity.Timing; t != nil { // the earlier run used it
		lease = fencing.LeaseFor(t.CheckTimeout)
	}
	w, fresh, err := leasefile.Create(c.LeasePath, lease)
	if err != nil {
		return err
	}
	f.Lease = w
	if w.OnDisk() {
		c.Logger.Warn("the lease file is on a disk, and the guard cannot close while that disk hangs: "+
			"choose a path in memory, such as /run", "file", c.LeasePath)
	}
	if !fresh {
		return nil
	}
	wait := time.NewTimer(fencing.ExpiredAfter(lease))
	defer wait.Stop()
	select {
	case <-wait.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ProbeDisk returns an error if the probe or the lease file cannot be written.
func (f *Files) ProbeDisk() error { return errors.Join(f.leaseFault(), f.Probe.Write()) }

// CheckRoom returns an error if the disk has no room, or if the lease file cannot be written.
func (f *Files) CheckRoom() error { return errors.Join(f.leaseFault(), f.Room.Check()) }

func (f *Files) leaseFault() error {
	if f.Lease == nil {
		return nil
	}
	return f.Lease.Err()
}

// Close closes all files. Call it when the node has ended.
func (f *Files) Close() error {
	if s, is := f.Snapshots.(*snapshots); is && s != nil {
		s.removing.Wait()
	}
	var errs []error
	if f.Lease != nil {
		errs = append(errs, f.Lease.Close())
	}
	return errors.Join(append(errs, f.Probe.close(), f.Log.Close())...)
}
