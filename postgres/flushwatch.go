package postgres

import "github.com/aiondb/aiondb-ha/protocol"

const (
	// walWriters has a row if a process writes or syncs WAL, or waits for one that does.
	walWriters = `SELECT 1 FROM pg_stat_get_activity(NULL) WHERE wait_event ~* '^wal(init)?(write|sync)$' LIMIT 1`
	// samplesPerLook is the number of samples from one look for such processes to the next: a second.
	samplesPerLook = 4
	// maxHungLooks is how many looks in a row may find one while no WAL is flushed. A busy disk can stall for
	// seconds. Looks are counted, not timed, because a node that was suspended has not asked.
	maxHungLooks = 5
)

// flushWatch tells a primary whose WAL does not reach its disk from an idle one. In both, the replicas have all
// flushed WAL.
type flushWatch struct {
	flushed     protocol.LSN
	still, hung int // samples with that position, and looks that found a writer
}

// observe takes how far the primary has flushed. It calls writing to ask whether a process waits for a write of WAL.
func (w *flushWatch) observe(flushed protocol.LSN, writing func() bool) {
	if flushed != w.flushed {
		*w = flushWatch{flushed: flushed}
		return
	}
	if w.still++; w.still%samplesPerLook != 0 {
		return
	}
	if w.hung++; !writing() {
		w.hung = 0
	}
}

func (w *flushWatch) hangs() bool { return w.hung >= maxHungLooks }
