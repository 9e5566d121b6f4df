package disk

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// Raft takes a snapshot when some time has passed and the log has many new entries. Under load
// the log would grow by hundreds of megabytes until then. So the node also takes one when the
// log is long, and then keeps less of it.
const (
	// compactAtBytes is the size of the log at which the node takes a snapshot. It is the size of
	// the newest snapshot if that is larger: the node never writes more for snapshots than for
	// the log.
	compactAtBytes = 128 << 20
	// keptShare is the part of that size which the log keeps, as a divisor. A node that is behind
	// by less needs no snapshot. With compactAtBytes it is more than one file of the log, so that
	// the deletion removes whole files.
	keptShare = 4
	// MaxDiskBytes and MaxDiskSnapshots bound the state directory; see Use.Limit. There is room for
	// what clients write while a snapshot is being taken.
	MaxDiskBytes     = 512 << 20
	MaxDiskSnapshots = 5
)

// Use is the size of the state directory and its parts, in bytes.
type Use struct {
	Total    int64
	Log      int64 // of Raft
	Snapshot int64 // the largest complete one
}

// Limit returns the size that the directory stays below: MaxDiskBytes, and MaxDiskSnapshots times
// the newest snapshot. Two snapshots are kept, a third one is being written and has grown by as
// much as the log has, which may be as long as a snapshot.
func (u Use) Limit() int64 { return MaxDiskBytes + MaxDiskSnapshots*u.Snapshot }

// compactAt returns the size of the log at which a snapshot is due.
func (u Use) compactAt() int64 { return max(compactAtBytes, u.Snapshot) }

// kept returns how many of the log's entries remain after a snapshot, at least one.
func (u Use) kept(entries uint64) uint64 {
	return max(1, uint64(float64(entries)*float64(u.compactAt()/keptShare)/float64(max(u.Log, 1))))
}

// boundSize measures the state directory, and shortens the log when it is too long.
func (d *Disk) boundSize(ctx context.Context) {
	log := d.cfg.Logger.Named("disk")
	failing, first := false, true
	for ok := true; ok; ok = upkeep.Pause(ctx, pace.Next(d.cfg.Local, 2*pace.PollSlow)) {
		use, err := d.cfg.DiskUse()
		if err == nil {
			d.use.Store(use)
			if use.Log >= use.compactAt() || first && d.manyEntries() {
				err, first = d.compact(use), false
			}
		}
		if err != nil && !failing && !errors.Is(err, raft.ErrRaftShutdown) {
			log.Warn("cannot bound the size of the state directory, will try again", "bytes", use.Total, "error", err)
		}
		failing = err != nil
	}
}

// manyEntries reports whether Raft would take a snapshot at its next look. Its timer begins anew at every start, so
// a node that restarts every few minutes would never take one, and it and every new node would replay the whole log.
func (d *Disk) manyEntries() bool {
	r := d.raft.Raft()
	snapshot, err := strconv.ParseUint(r.Stats()["last_snapshot_index"], 10, 64)
	return err == nil && r.AppliedIndex() >= snapshot+r.ReloadableConfig().SnapshotThreshold
}

func (d *Disk) compact(use Use) error {
	first, err := d.FirstIndex()
	if err != nil {
		return err
	}
	last, err := d.LastIndex()
	if err != nil {
		return err
	}
	return d.raft.Compact(use.kept(last - first + 1))
}

// Use returns the latest size of the state directory, 0 before the first measurement.
func (d *Disk) Use() Use { return d.use.Load() }

// SizeWarning returns a warning if the state directory is larger than its limit. It is "" if it
// is not.
func (d *Disk) SizeWarning() string {
	use := d.Use()
	if use.Total <= use.Limit() {
		return ""
	}
	return fmt.Sprintf("the state directory has %d MB, more than its limit of %d MB: look for failed snapshots in the "+
		"log of this node, and for files that do not belong there", use.Total>>20, use.Limit()>>20)
}
