package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/failover"
)

// maxLogBytes is the size of a log that no round may exceed. A server refuses to start with more than 4 GiB.
const maxLogBytes = 4<<30 - 64<<20

// room says how near the larger of the server's logs is to maxLogBytes.
type room int

const (
	ample  room = iota
	scarce      // from a quarter on: a warning
	full        // from seven eighths on: sessions are read-only
)

func (db *DB) roomFor(bytes int64) room {
	switch limit := db.cfg.maxLogBytes; {
	case bytes >= limit/8*7:
		return full
	case bytes >= limit/4:
		return scarce
	}
	return ample
}

func (db *DB) room() room {
	sizes := db.mirror.Summary().LogBytes
	return db.roomFor(slices.Max(sizes[:]))
}

// note is a text that one goroutine sets and others read. "" means none.
type note struct{ text atomic.Pointer[string] }

func (n *note) Store(text string) { n.text.Store(&text) }

func (n *note) Load() string {
	if text := n.text.Load(); text != nil {
		return *text
	}
	return ""
}

// scrub reads the whole mirror again and again, for a hundredth of the time, so that damage shows before a promotion.
func (db *DB) scrub(ctx context.Context) {
	const pause = 99
	var next time.Time
	every(ctx, inspectInterval, func() {
		if began := time.Now(); began.After(next) {
			db.mirror.Scrub(ctx)
			next = time.Now().Add(pause * time.Since(began))
		}
	})
}

// inspect looks at the files for Position and Condition, which must not wait for the disk.
func (db *DB) inspect() {
	var changed, size string
	if err := db.mirror.Inspect(); errors.Is(err, mirror.ErrChanged) {
		changed = err.Error()
	}
	if changed != "" && db.changed.Load() == "" {
		db.logger.Error(changed)
	}
	const alarming, backlogBytes = 4, 256 << 20
	s, stopsAt := db.mirror.Summary(), db.cfg.maxLogBytes/8*7>>20
	switch {
	case db.roomFor(s.LogBytes[format.Catalog]) != ample:
		size = fmt.Sprintf("AionDB's catalog log has %d MiB and never shrinks; writes stop at %d MiB: dump the "+
			"database, and restore it into a new cluster", s.LogBytes[format.Catalog]>>20, stopsAt)
	case db.overdue(alarming), db.roomFor(s.LogBytes[format.Rows]/2) != ample,
		s.LogBytes[format.Rows] > alarming*db.checkpointBytes(s)+backlogBytes:
		size = fmt.Sprintf("AionDB's log has grown to %d MiB without a checkpoint, so a failover takes longer; writes "+
			"stop at %d MiB: end long and prepared transactions", s.LogBytes[format.Rows]>>20, stopsAt)
	}
	db.changed.Store(changed)
	db.sizeWarning.Store(size)
}

// Condition implements failover.ConditionReporter. A standby works if it could take over: it answers no queries.
func (db *DB) Condition() failover.Condition {
	c := db.log.Condition()
	if db.fullSince.Load() != nil {
		c.Fault = "the disk of " + db.cfg.Dir + " is full: free space on it"
	}
	c.Fault = cmp.Or(db.changed.Load(), c.Fault)
	warn := func(prefix, text string) {
		if text != "" {
			c.Warnings = append(c.Warnings, prefix+text)
		}
	}
	warn("the last start of its AionDB server has failed: ", db.startFailure.Load())
	warn("it cannot make a checkpoint: ", db.checkpointFailure.Load())
	warn("", db.sizeWarning.Load())
	t := db.tenure.Load()
	if t == nil {
		return c
	}
	c.Fault = cmp.Or(c.Fault, t.fault())
	if t.serving.Load() {
		warn("", t.server.warning)
	}
	if t.gate.PartialRollbacks() > 0 {
		warn("", "clients use ROLLBACK TO SAVEPOINT, which AionDB does not log: changes that it has undone in a "+
			"committed transaction return at the next start of a server")
	}
	return c
}

// fault returns why clients cannot write, or "".
func (t *tenure) fault() string {
	switch {
	case t.ctx.Err() != nil:
		return context.Cause(t.ctx).Error()
	case !t.serving.Load():
		return "its AionDB server is starting"
	case t.readOnly.Load():
		return "sessions are read-only, because no server could start from a much longer log"
	case t.waited() > probeFault:
		return "commits do not complete: its AionDB server is overloaded or hangs, or no write quorum answers"
	}
	return ""
}

// Describe implements ha.Describer.
func (db *DB) Describe() string {
	if db.cfg.Host != nil {
		return "AionDB, linked"
	}
	return "AionDB"
}
