package aiondb

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// probeInterval is the time between two transactions that prove that SQL works.
	probeInterval = pace.PollSlow / 2
	// probeFault is how long one may wait before the primary no longer counts as working.
	probeFault = 3 * probeInterval

	// watchInterval is the time between two looks at a probe that waits. The limits count looks and not time,
	// because a node that was stopped has not asked.
	watchInterval = probeInterval / 2
	// silentLooks end a server that reacts to no connection: about 2 s.
	silentLooks = 8
	// stuckLooks end a server that accepts connections and answers nobody: 2 minutes after its statements time out.
	stuckLooks = 480
	// computingTicks is the CPU time between two looks, in hundredths of a second, of a server that computes.
	computingTicks = 5
)

// every calls f at intervals, on the node's tick, until ctx ends. The interval counts from the start of a call, so slow
// calls do not stretch a timeout that is counted in calls.
func every(ctx context.Context, interval time.Duration, f func()) {
	due := time.NewTimer(pace.Next(protocol.NoNode, interval))
	defer due.Stop()
	for ctx.Err() == nil {
		select {
		case <-due.C:
			due.Reset(pace.Next(protocol.NoNode, interval))
			f()
		case <-ctx.Done():
		}
	}
}

// probe takes the way of a client's commit regularly. That also mirrors what no answer has followed.
func (t *tenure) probe() {
	every(t.ctx, probeInterval, func() {
		now := time.Now()
		t.asked.Store(&now)
		defer t.asked.Store(nil)
		if err := t.server.control.awaitCommits(t.ctx); err != nil {
			t.fail(fmt.Errorf("the server runs no transactions: %w", err))
		} else if t.rounds.await() == nil {
			t.limitWrites()
		}
	})
}

// waited returns how long the probe has waited.
func (t *tenure) waited() time.Duration {
	if since := t.asked.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// watch tells a busy server from one that hangs, and ends the tenure of the latter. The probe needs one of the
// server's few workers, so it also waits while clients' statements have them all.
func (t *tenure) watch() {
	var silent, stuck int
	var answered, ticks uint64
	var committed protocol.LSN
	allowed := int(t.db.env.statementTimeout() / watchInterval)
	every(t.ctx, watchInterval, func() {
		answers, clients := t.gate.Activity()
		log, busy, before := t.db.log.Status(), false, ticks
		if t.waited() >= watchInterval {
			ticks, _ = usage(strconv.Itoa(cmp.Or(t.server.pid, os.Getpid())))
		}
		switch {
		case t.waited() < watchInterval:
			silent, stuck = 0, 0
		case log.CommitLSN != committed: // a large round
			silent, stuck, busy = 0, 0, true
		case t.server.control.silent(watchInterval):
			silent++
		case log.CommitLSN != log.Position.LSN: // the probe waits for a quorum
		case answers != answered, t.snapshots.Load() && ticks != before,
			clients && (allowed == 0 || ticks >= before+computingTicks):
			silent, stuck, busy = 0, 0, true
		default:
			silent, stuck = 0, stuck+1
			busy = (clients || t.snapshots.Load()) && stuck <= allowed
		}
		answered, committed = answers, log.CommitLSN
		t.stuck.Store(!busy && stuck > 0 && log.CommitLSN == log.Position.LSN)
		if t.busy.Store(busy); silent >= silentLooks || stuck >= allowed+stuckLooks {
			t.fail(fmt.Errorf("the server has not answered for %v", t.waited().Round(watchInterval)))
		}
	})
}
