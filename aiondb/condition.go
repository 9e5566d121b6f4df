package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// maxLogBytes is the size of a log that no round may exceed. A server refuses to start with more than 4 GiB.
const maxLogBytes = 4<<30 - 64<<20

// catalogWarningShare makes status warn of a catalog log from a sixteenth of maxLogBytes on. That is early, because
// the remedy needs a maintenance window.
const catalogWarningShare = 16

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
	every(ctx, pace.PollSlow, func() {
		if began := time.Now(); began.After(next) {
			db.mirror.Scrub(ctx)
			next = time.Now().Add(pause * time.Since(began))
		}
	})
}

// inspect looks at the files for Position and Condition, which must not wait for the disk.
func (db *DB) inspect() {
	var changed, size, catalog string
	if err := db.mirror.Inspect(); errors.Is(err, mirror.ErrChanged) {
		changed = err.Error()
	}
	if changed != "" && db.changed.Load() == "" {
		db.logger.Error(changed)
	}
	const alarming, backlogBytes = 4, 256 << 20
	s, stopsAt := db.mirror.Summary(), db.cfg.maxLogBytes/8*7>>20
	if s.LogBytes[format.Catalog] >= db.cfg.maxLogBytes/catalogWarningShare {
		catalog = fmt.Sprintf("AionDB's catalog log has %d MiB and only grows; writes stop at %d MiB: to shorten it, stop "+
			"all nodes, the primary last, run `aiondb-ha release DATA_DIR --to DIR` there, and start a new cluster with "+
			"`--aiondb-adopt DIR`", s.LogBytes[format.Catalog]>>20, stopsAt)
	}
	if db.roomFor(s.LogBytes[format.Rows]/2) != ample ||
		s.LogBytes[format.Rows] > alarming*db.checkpointBytes(s)+backlogBytes {
		size = fmt.Sprintf("AionDB's log has grown to %d MiB without a checkpoint, so a failover takes longer; writes "+
			"stop at %d MiB: see why checkpoints fail or fall behind", s.LogBytes[format.Rows]>>20, stopsAt)
	}
	db.changed.Store(changed)
	db.sizeWarning.Store(size)
	db.catalogWarning.Store(catalog)
	db.lastFailure.Store(db.failureWarning(time.Now()))
}

// Condition implements failover.ConditionReporter. A standby works if it could take over: it answers no queries.
func (db *DB) Condition() failover.Condition {
	c := db.condition()
	c.Warnings = codes.Texts(c.Findings)
	return c
}

func (db *DB) condition() failover.Condition {
	c, t := db.log.Condition(), db.tenure.Load()
	warn := func(code, prefix, text string) {
		if text != "" {
			c.Findings = append(c.Findings, codes.Of(code, prefix+text)...)
		}
	}
	if db.fullSince.Load() != nil {
		c.Fault, c.Disconnected = "the disk of "+db.cfg.Dir+" is full: free space on it", false
		c.FaultCode = codes.DatabaseDiskFull
	}
	if changed := db.changed.Load(); changed != "" {
		c.Fault, c.FaultCode, c.Disconnected = changed, "", false
	}
	if db.startFailure.Load() != "" {
		warn(codes.AionDBStartFailed, "", salvageAdvice)
	}
	warn(codes.AionDBSteppedDown, "", db.lastFailure.Load())
	warn(codes.AionDBCheckpointFailed, "it cannot make a checkpoint: ", db.checkpointFailure.Load())
	warn(codes.AionDBLogLarge, "", db.sizeWarning.Load())
	warn(codes.AionDBCatalogLarge, "", db.catalogWarning.Load())
	warn(codes.AionDBUpdated, "", db.program.warning())
	c.Version = db.program.first.Load()
	warn(codes.AionDBAdoptionDiffers, "", db.adopted.Load())
	if db.tls != nil {
		warn(codes.AionDBCertificateUnusable, "", db.tls.unusable.Load())
		warn(codes.AionDBCertificateExpired, "", db.tls.expired.Load())
	}
	if t == nil {
		warn(codes.AionDBStandbyFailed,
			"a failover to it includes the whole start of a server, because its standby server has failed: ",
			db.standby.failure.Load())
		if own := db.standbyFault(); own != "" && (c.Fault == "" || c.Disconnected) {
			c.Fault, c.Disconnected = own, false
		}
		return c
	}
	warn(codes.AionDBStartFailed, startFailed, db.startFailure.Load())
	warn(codes.AionDBMirrorBroken, "", db.way.warning())
	if c.Fault = cmp.Or(c.Fault, t.fault()); !t.serving.Load() {
		return c
	}
	c.CannotCommit = c.CannotCommit || t.stuck.Load() && t.waited() > probeFault
	warn(codes.AionDBRoleMissing, "", t.server.warning)
	warn(codes.AionDBRoleOutdated, "it cannot replace the nodes' role from a former secret: ", t.loginFailure.Load())
	if t.busy.Load() && t.waited() > probeFault {
		warn(codes.AionDBWorkersBusy, "", "all workers of its AionDB server are busy, so new statements wait")
	}
	var forgotten []string
	for what := range t.server.forgets.Range {
		forgotten = append(forgotten, fmt.Sprint(what))
	}
	slices.Sort(forgotten)
	warn(codes.AionDBObjectsVolatile,
		"the next failover or restart loses what clients have created, and AionDB keeps only in memory: ",
		strings.Join(forgotten, ", "))
	return c
}

const startFailed = "the last start of its AionDB server has failed: "

// isStandby reports whether this node is not primary, and has no server from the time when it was.
func (db *DB) isStandby() bool { return db.tenure.Load() == nil && !db.hasServer.Load() }

// standbyFault returns why a switchover to this node might leave clients without a server, or "".
func (db *DB) standbyFault() string {
	switch failure := db.startFailure.Load(); {
	case failure != "":
		return startFailed + failure
	case db.portFailure.Load() != "":
		return db.portFailure.Load()
	case db.hasServer.Load() || db.mirror.Summary().Empty():
		return ""
	case db.standby.loaded.Load():
		return db.standby.lag.Load()
	case db.unproven.Load():
		return "it is trying whether a server starts from its data"
	case db.cfg.ColdStandby || db.standby.failure.Load() != "":
		return ""
	}
	return "its standby server is loading the database"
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
	case t.waited() > probeFault && !t.busy.Load():
		return "commits do not complete: its AionDB server is overloaded or hangs, or no write quorum answers"
	}
	return ""
}

// Describe implements ha.Describer.
func (db *DB) Describe() string {
	if db.cfg.Host != nil {
		return db.program.name() + ", linked"
	}
	return db.program.name()
}
