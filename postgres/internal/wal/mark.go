package wal

import "github.com/aiondb/aiondb-ha/protocol"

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

// NoCommitAfter reports whether it is certain that no transaction ends between a position and the end of the WAL.
func (t *Tracker) NoCommitAfter(lsn protocol.LSN, end End) bool {
	if lsn >= end.LSN {
		return true
	}
	t.mu.Lock()
	r := newWALReader(t.dir, end.Lineage, lsn)
	t.mu.Unlock()
	defer r.close(false)
	last := r.last(lsn)
	for r.limit = end.LSN; last.end != 0 && last.end < end.LSN; {
		if len(r.segments) > 1 {
			r.close(false)
		}
		if last = r.read(last.end, last.start); last.manager == transactionManager {
			return false
		}
	}
	return last.end == end.LSN && r.err == nil
}
