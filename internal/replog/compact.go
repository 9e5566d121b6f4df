package replog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxRetainedBytes is the size of the log beyond which a node no longer keeps records for a slow or absent
// replica. That replica gets a copy.
const maxRetainedBytes = 1 << 30

// compaction decides when the Machine is saved, and remembers the saves that the log still overlaps.
type compaction struct {
	unsaved atomic.Int64 // bytes applied since the last save
	limit   atomic.Int64 // of unsaved
	due     chan struct{}
	keptFor atomic.Pointer[func() map[protocol.NodeID]protocol.LSN]

	mu    sync.Mutex // held while the saved state changes; locked before DB.append
	saves []save     // oldest first
}

// save is a part of the log that the saved state covers.
type save struct {
	upTo  protocol.LSN
	bytes int64 // since the save before it
}

// grow counts applied records.
func (c *compaction) grow(records []Record) {
	size := 0
	for _, r := range records {
		size += r.size()
	}
	if c.unsaved.Add(int64(size)) >= c.limit.Load() {
		select {
		case c.due <- struct{}{}:
		default:
		}
	}
}

// compactWhenDue compacts the log until the DB is closed.
func (db *DB) compactWhenDue() {
	for {
		select {
		case <-db.compaction.due:
		case <-db.ctx.Done():
			return
		}
		err := db.compact()
		db.mu.Lock()
		first := db.uncompacted == nil
		db.uncompacted = err
		db.mu.Unlock()
		if err != nil {
			if first {
				db.log.Warn("cannot compact the log", "error", err)
			}
			db.pause(pace.RetrySlow.First)
			db.compaction.grow(nil)
		}
	}
}

// compact saves the Machine and removes old records. Those since the previous save stay, so that a replica
// which restarts needs no copy.
func (db *DB) compact() error {
	c := &db.compaction
	c.mu.Lock()
	defer c.mu.Unlock()
	bytes := c.unsaved.Load()
	if bytes < c.limit.Load() {
		return nil
	}
	upTo, worth, err := db.cfg.Machine.Save()
	if err != nil {
		return err
	}
	c.unsaved.Add(-bytes)
	c.limit.Store(max(db.cfg.CompactBytes, worth))
	c.saves = append(c.saves, save{upTo, bytes})
	for len(c.saves) > 1 && (c.saves[0].upTo <= db.replicated() || db.wal.bytes() > maxRetainedBytes+2*worth) {
		if err := db.wal.trim(c.saves[0]); err != nil {
			return err
		}
		c.saves = c.saves[1:]
	}
	return nil
}

var _ failover.LogKeeper = (*DB)(nil)

// KeepLogFor implements failover.LogKeeper. The limit is maxRetainedBytes.
func (db *DB) KeepLogFor(replicas func() map[protocol.NodeID]protocol.LSN) {
	db.compaction.keptFor.Store(&replicas)
}

// replicated returns the last record that no connected replica needs, now or after its copy, and none without a vote.
func (db *DB) replicated() protocol.LSN {
	upTo := protocol.MaxLSN
	if replicas := db.compaction.keptFor.Load(); replicas != nil {
		for _, has := range (*replicas)() {
			upTo = min(upTo, has)
		}
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if p := db.primacy; p != nil {
		if time.Now().Before(p.copyingUntil) {
			return 0
		}
		for id := range p.sessions {
			upTo = min(upTo, p.acked[id])
		}
	}
	return upTo
}
