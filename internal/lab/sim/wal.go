package sim

import (
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// record is one entry of a database's log. Its checksum covers the whole log up to it. So
// two logs with the same checksum at an LSN are equal up to there.
type record struct {
	epoch protocol.Epoch
	sum   uint64
}

// wal is the log of a database. LSN n is records[n-1]. Records are never overwritten in
// place, because others may still use the slice: a truncated log continues in new memory.
type wal struct {
	records []record
	lineage protocol.Lineage
}

func chain(before uint64, epoch protocol.Epoch, write uint64) uint64 {
	x := before*0x9E3779B97F4A7C15 ^ uint64(epoch)*0xC2B2AE3D27D4EB4F ^ write
	x ^= x >> 29
	x *= 0xBF58476D1CE4E5B9
	return x ^ x>>32
}

func (w *wal) end() int { return len(w.records) }

// sum returns the checksum of the log up to lsn, which must exist; 0 for lsn 0.
func (w *wal) sum(lsn int) uint64 {
	if lsn == 0 {
		return 0
	}
	return w.records[lsn-1].sum
}

func (w *wal) position(lsn int) protocol.Position {
	if lsn == 0 {
		return protocol.Position{}
	}
	return protocol.Position{Timeline: w.records[lsn-1].epoch, LSN: protocol.LSN(lsn)}
}

// write appends a new record.
func (w *wal) write(epoch protocol.Epoch, what uint64) {
	w.take(record{epoch, chain(w.sum(w.end()), epoch, what)})
}

func (w *wal) take(r record) {
	w.records = append(w.records, r)
	if n := len(w.lineage); n == 0 || w.lineage[n-1].Epoch != r.epoch {
		w.lineage = append(w.lineage, protocol.Segment{Epoch: r.epoch})
	}
	w.lineage[len(w.lineage)-1].End = protocol.LSN(len(w.records))
}

// cut shortens the log to the first keep records.
func (w *wal) cut(keep int) {
	w.records = w.records[:keep:keep]
	for len(w.lineage) > 0 && w.lineage[len(w.lineage)-1].End > protocol.LSN(keep) {
		last := len(w.lineage) - 1
		if last > 0 && w.lineage[last-1].End >= protocol.LSN(keep) || keep == 0 {
			w.lineage = w.lineage[:last]
			continue
		}
		w.lineage[last].End = protocol.LSN(keep)
	}
}

// upTo returns the first n records, which the caller must not change.
func (w *wal) upTo(n int) wal { return wal{records: w.records[:n:n]} }

// copy returns an independent log of the first n records.
func (w *wal) copy(n int) wal {
	out := wal{records: w.records, lineage: slices.Clone(w.lineage)}
	out.cut(n)
	return out
}

// has reports whether the log up to lsn has the checksum sum.
func (w *wal) has(lsn int, sum uint64) bool { return lsn <= w.end() && w.sum(lsn) == sum }
