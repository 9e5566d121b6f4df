package aiondb

import (
	"context"
	"fmt"
	"time"
)

const (
	// probeInterval is the time between two transactions that prove that SQL works.
	probeInterval = 500 * time.Millisecond
	// probeFault is how long one may wait before the primary no longer counts as working.
	probeFault = 1500 * time.Millisecond

	// watchInterval is the time between two looks at a probe that waits. The limits count looks and not time,
	// because a node that was stopped has not asked.
	watchInterval = 250 * time.Millisecond
	// silentLooks end a server that reacts to no connection: about 2 s.
	silentLooks = 8
	// stuckLooks end a server that accepts connections and runs no statement: 2 minutes.
	stuckLooks = 480
)

// every calls f at intervals until ctx ends.
func every(ctx context.Context, interval time.Duration, f func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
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

// watch ends the tenure of a server that hangs.
func (t *tenure) watch() {
	var silent, stuck int
	every(t.ctx, watchInterval, func() {
		switch {
		case t.waited() < watchInterval:
			silent, stuck = 0, 0
		case t.server.silent(watchInterval):
			silent++
		case t.db.log.Status().CommitLSN == t.db.log.Status().Position.LSN: // otherwise the probe waits for a quorum
			silent, stuck = 0, stuck+1
		}
		if silent >= silentLooks || stuck >= stuckLooks {
			t.fail(fmt.Errorf("the server has not answered for %v", t.waited().Round(watchInterval)))
		}
	})
}
