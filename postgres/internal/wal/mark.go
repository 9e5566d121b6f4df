package wal

import (
	"github.com/aiondb/aiondb-ha/protocol"
)

// Mark identifies a durable record. WAL that has it has all earlier records too, whoever has continued it.
type Mark struct {
	Timeline protocol.Epoch `json:"timeline"`
	Start    protocol.LSN   `json:"start"`
	Check    uint32         `json:"check"`
}

// Mark returns that of the last record that was read.
func (t *Tracker) Mark() Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Mark{Timeline: t.last.Timeline, Start: t.last.start, Check: t.last.check}
}

// Since reports whether the WAL that was last read still has a marked record, and whether pg_resetwal has begun
// its last segment after that.
func (t *Tracker) Since(m Mark) (kept, reset bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := newWALReader(t.dir, t.last.Lineage, protocol.MaxLSN)
	marked, first := r.read(m.Start, 0), r.read(t.dir.segmentStart(t.last.start), 0)
	r.close(false)
	return marked.end != 0 && marked.check == m.Check, first.start > m.Start && first.previous == 0, r.err
}
