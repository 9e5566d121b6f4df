package postgres

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// ledFile has the last walMark of this node as a primary with a quorum. No other node writes that timeline.
	ledFile = "led"
	// markEvery is how often a primary renews that file while its WAL grows.
	markEvery = time.Second
)

// walMark identifies a durable record. WAL that has it has all earlier records too, whoever has continued it.
type walMark struct {
	Timeline protocol.Epoch `json:"timeline"`
	Start    protocol.LSN   `json:"start"`
	Check    uint32         `json:"check"`
}

// keepMarking renews the ledFile until a primacy has ended.
func (db *DB) keepMarking(p *primacy) {
	for last, warned := false, false; !last; _ = sleep(p.current, markEvery) {
		last = p.current.Err() != nil
		mark := db.store.wal.mark()
		if mark.Timeline != p.Epoch {
			continue
		}
		if err := db.server.save(ledFile, mark); err != nil && !warned {
			warned = true
			db.log.Warn("cannot record how far this primary has written", "error", err)
		}
	}
}

// mark returns that of the last record that was read.
func (t *walTracker) mark() walMark {
	t.mu.Lock()
	defer t.mu.Unlock()
	return walMark{Timeline: t.last.Timeline, Start: t.last.start, Check: t.last.check}
}

// since reports whether the WAL that was last read still has a marked record, and whether pg_resetwal has begun
// its last segment after that.
func (t *walTracker) since(m walMark) (kept, reset bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := newWALReader(t.dir, t.last.lineage, protocol.MaxLSN)
	marked, first := r.read(m.Start, 0), r.read(t.dir.segmentStart(t.last.start), 0)
	r.close(false)
	return marked.end != 0 && marked.check == m.Check, first.start > m.Start && first.previous == 0, r.err
}
