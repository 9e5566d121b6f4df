// Package disk watches the disk of the state directory: its speed, its room, and the size of Raft's log.
package disk

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// diskSamples is the number of recent writes from which the 99th percentile is
	// computed.
	diskSamples = 512
	// firstProbes is how many writes are measured when the node starts.
	firstProbes = 24
	// probesPerStall is how often a leader's disk is probed within Timing.Stall.
	probesPerStall = 2

	// writeFiles names the probes in the error of a node that has failed.
	writeFiles = "write its files"
)

// Config is what a Disk needs of its node. core.Config explains the fields of the same names.
type Config struct {
	Local                protocol.NodeID
	ProbeDisk, CheckRoom func() error
	DiskUse              func() (Use, error)
	Database             failover.Database
	Logger               hclog.Logger

	Stall, Heartbeat func() time.Duration // of the timing that the node uses now
	Waits            func() string        // why the node takes no part in the cluster
}

// Disk is the log store as Raft uses it. It measures how long writes take, reports those
// that hang, and keeps the terms of conditional writes (consensus.KeepTerms).
//
// While the node leads, it also writes and syncs a few bytes from time to time. A leader
// with a hung disk continues to send heartbeats, which need no disk. Without other writes,
// nobody would notice. By default that costs two small syncs per second.
type Disk struct {
	logstore.Store
	cfg  Config
	raft *consensus.Consensus

	since upkeep.Shared[time.Time] // start of the probe under way; zero: none
	full  upkeep.Shared[error]     // why nothing more can be written; nil: there is room
	use   upkeep.Shared[Use]       // of the state directory; zero: not measured yet

	voteTerm uint64 // of the vote that Raft stores next; only its main loop uses it

	mu      sync.Mutex
	samples []time.Duration // the latest diskSamples, in a ring
	next    int
	slowest time.Duration // recent write; see WriteTime
	at      time.Time     // when that ended
	untaken time.Duration // see TakeSlowest

	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// New returns a Disk that is not watched yet.
func New(cfg Config, store logstore.Store, raft *consensus.Consensus) *Disk {
	return &Disk{Store: store, cfg: cfg, raft: raft, cancel: func() {}}
}

// note records the time since at as the duration of one write.
func (d *Disk) note(at time.Time) {
	took := time.Since(at)
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); took >= d.slowest || now.Sub(d.at) > pace.Patience {
		d.slowest, d.at = took, now
	}
	d.untaken = max(d.untaken, took)
	if len(d.samples) < diskSamples {
		d.samples = append(d.samples, took)
		return
	}
	d.samples[d.next] = took
	d.next = (d.next + 1) % diskSamples
}

// TakeSlowest returns how long the slowest write since the last call took.
func (d *Disk) TakeSlowest() (took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	took, d.untaken = d.untaken, 0
	return took
}

// WriteTime returns how long the slowest recent write took, or how long one has been in progress
// if that is longer.
func (d *Disk) WriteTime() time.Duration {
	d.mu.Lock()
	slowest := d.slowest
	if time.Since(d.at) > pace.Patience {
		slowest = 0
	}
	d.mu.Unlock()
	if since := d.WriteInFlight(); !since.IsZero() {
		slowest = max(slowest, time.Since(since))
	}
	return slowest
}

// P99 returns the 99th percentile of the latest writes, 0 before the first.
func (d *Disk) P99() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.samples) == 0 {
		return 0
	}
	// Each status asks for this, so only the slowest writes are put in order.
	slowest := make([]time.Duration, len(d.samples)-len(d.samples)*99/100)
	for _, took := range d.samples {
		if took > slowest[0] {
			slowest[0] = took
			slices.Sort(slowest)
		}
	}
	return slowest[0]
}

// StoreLog stores one entry.
func (d *Disk) StoreLog(log *raft.Log) error { return d.StoreLogs([]*raft.Log{log}) }

// StoreLogs stores entries.
func (d *Disk) StoreLogs(logs []*raft.Log) error {
	if err := consensus.KeepTerms(logs...); err != nil {
		return err
	}
	defer d.note(time.Now())
	return d.Store.StoreLogs(logs)
}

// WriteInFlight returns when the oldest write in progress began: of the log, of the probe,
// or of the database. Zero: there is none.
func (d *Disk) WriteInFlight() time.Time {
	oldest := d.Store.WriteInFlight()
	older := func(since time.Time) {
		if !since.IsZero() && (oldest.IsZero() || since.Before(oldest)) {
			oldest = since
		}
	}
	older(d.since.Load())
	if w, is := d.cfg.Database.(failover.WriteWatcher); is {
		older(w.WriteInFlight())
	}
	return oldest
}

// Start starts to watch the disk.
func (d *Disk) Start(context.Context) error {
	ctx, cancel := context.WithCancel(context.Background())
	d.cancel = cancel
	d.tasks.Go(func() { d.watch(ctx) })
	d.tasks.Go(func() { d.watchRoom(ctx) })
	if d.cfg.DiskUse != nil {
		d.tasks.Go(func() { d.boundSize(ctx) })
	}
	return nil
}

// Stop waits for the probe in progress. It may be called again.
func (d *Disk) Stop() error {
	d.cancel()
	d.tasks.Wait()
	return nil
}

func (d *Disk) watch(ctx context.Context) {
	log := d.cfg.Logger.Named("disk")
	failing := false
	probe := func() {
		log.Trace("probe the disk")
		began := time.Now()
		d.since.Store(began)
		err := d.cfg.ProbeDisk()
		d.since.Store(time.Time{})
		err = d.raft.CheckWrite(writeFiles, err)
		if err == nil {
			d.note(began)
		} else if !failing {
			log.Warn("cannot write to the disk of the state directory", "error", err)
		}
		failing = err != nil
	}
	began := time.Now()
	for i := 0; i < firstProbes && !failing && ctx.Err() == nil && time.Since(began) < pace.PatienceShort; i++ {
		probe()
	}
	led := time.Now() // when this node last knew a leader
	for upkeep.Pause(ctx, pace.Next(d.cfg.Local, d.cfg.Stall()/probesPerStall)) {
		leader, _ := d.raft.Leader()
		if leader != protocol.NoNode || d.cfg.Waits() != "" {
			led = time.Now()
		}
		if leader == d.cfg.Local || time.Since(led) > pace.Patience { // slow disks may be why there is none
			probe()
		}
	}
}

// watchRoom finds out whether the disk is full or broken. That takes a goroutine of its own, because it
// may hang with the disk, which watch has to notice.
func (d *Disk) watchRoom(ctx context.Context) {
	log := d.cfg.Logger.Named("disk")
	for ok := true; ok; ok = upkeep.Pause(ctx, pace.Next(d.cfg.Local, 2*pace.PollSlow)) {
		err, before := d.raft.CheckWrite(writeFiles, d.cfg.CheckRoom()), d.full.Load()
		if d.full.Store(err); err == nil && before != nil {
			log.Info("the disk of the state directory has room again")
		} else if err != nil && before == nil {
			log.Error(d.Full())
		}
	}
}

// Full returns a warning if nothing more can be written to the disk. It is "" if there is room.
func (d *Disk) Full() string {
	if err := d.full.Load(); err != nil {
		return fmt.Sprintf("the disk of the state directory takes no more data: %v; %s", err, durable.Advice(err))
	}
	return ""
}

// TooSlow reports whether slow writes take too much of the health check timeout.
func (d *Disk) TooSlow() bool { return d.P99()*plan.WritesPerTimeout > d.cfg.Heartbeat() }
