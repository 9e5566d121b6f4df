package postgres

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PostgreSQL starts its copy of a logical slot at the replica's present transaction and checkpoint, and keeps it
// temporary until the original has got that far. So the slot of a consumer that is away would never be copied.
// But a copy starts no later than the replica's other slots. The node therefore holds a temporary slot, the anchor,
// at the position of the original. The catalog rows are still there, because the original has kept them on the primary.
const (
	anchorSlot = stream.MemberPrefix + "anchor"
	// anchorFor limits the life of an anchor. PostgreSQL starts the worker that copies slots at most every 10 s.
	anchorFor = 20 * time.Second

	// originals lists the slots that replicas should have, with catalog_xmin as a transaction ID of 64 bits. For
	// that, next only has to be later by less than 2^32.
	originals = `SELECT slot_name, restart_lsn, next - ((next - catalog_xmin::text::int8) & 4294967295)
		FROM pg_replication_slots, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8 + 1073741824) n(next)
		WHERE failover AND NOT temporary AND invalidation_reason IS NULL AND confirmed_flush_lsn IS NOT NULL ORDER BY 1`
)

// anchor is the life of that slot. The zero value has ended.
type anchor struct {
	held    context.Context
	release context.CancelFunc
}

// horizon is the oldest WAL and the oldest catalog rows that slots need.
type horizon struct {
	restart protocol.LSN
	xmin    uint64
}

// tendCopies returns the primary's failover slots that this replica lacks, and helps PostgreSQL to copy them.
func (m *monitor) tendCopies(t target, l launch) (lacking []string) {
	if !t.named() || !l.syncsSlots() {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.current, reviewPatience)
	defer cancel()
	own, err := m.db.chores.query(ctx, reviewPatience,
		"SELECT slot_name, temporary OR invalidation_reason IS NOT NULL FROM pg_replication_slots WHERE synced")
	if err != nil {
		return nil
	}
	var theirs [][]string
	if m.db.server.cfg.TrustListener {
		theirs, _ = m.db.server.askPeer(ctx, t.peer(), originals) // a primary that does not answer is another fault
	}
	lacking, needed := planAnchor(own, theirs, func(at protocol.LSN) bool {
		return wal.Has(m.db.server.path(dataDir),
			at)
	})
	switch held := m.anchor.held != nil && m.anchor.held.Err() == nil; {
	case held && needed == horizon{}:
		m.anchor.release()
	case !held && needed != horizon{}:
		m.anchor.held, m.anchor.release = context.WithTimeout(t.current, anchorFor)
		if err := m.setAnchor(ctx, needed); err != nil {
			m.anchor.release()
			m.db.log.Debug("cannot help PostgreSQL to copy logical slots", "slots", lacking, "error", err)
		}
	}
	return lacking
}

// planAnchor compares the copies of a replica with the rows of originals. It returns those that are missing or
// unusable, and what they need as far as the replica has their WAL.
func planAnchor(copies, theirs [][]string, hasWAL func(protocol.LSN) bool) (lacking []string, needed horizon) {
	usable := map[string]bool{}
	for _, row := range copies {
		if usable[row[0]] = row[1] == "f"; !usable[row[0]] {
			lacking = append(lacking, row[0])
		}
	}
	for _, row := range theirs {
		if len(row) != 3 || usable[row[0]] {
			continue
		}
		lacking = append(lacking, row[0])
		xmin, err := strconv.ParseUint(row[2], 10, 64)
		if restart := wal.LSNOrZero(row[1]); err == nil && hasWAL(restart) {
			if needed == (horizon{}) {
				needed = horizon{protocol.MaxLSN, math.MaxUint64}
			}
			needed = horizon{min(needed.restart, restart), min(needed.xmin, xmin)}
		}
	}
	slices.Sort(lacking)
	return slices.Compact(lacking), needed
}

// setAnchor creates the anchor, and makes PostgreSQL begin its copies again. Only the reports of a standby can
// move a slot back, so the node sends those.
func (m *monitor) setAnchor(ctx context.Context, h horizon) error {
	conn, err := m.db.server.connect(ctx, "replication", "true")
	if err != nil {
		return err
	}
	held := m.anchor.held
	defer m.db.running.Go(func() { <-held.Done(); _ = conn.Close() })
	rows, err := conn.Query(ctx, "IDENTIFY_SYSTEM")
	if err != nil {
		return err
	}
	if _, err := conn.Query(ctx, "CREATE_REPLICATION_SLOT "+anchorSlot+" TEMPORARY PHYSICAL"); err != nil {
		return err
	}
	// Neither call can fail, because the sizes are fixed.
	reply, _ := binary.Append([]byte{'r'}, binary.BigEndian, struct {
		written, flushed, replayed, time protocol.LSN
		asks                             bool
	}{written: h.restart, flushed: h.restart})
	feedback, _ := binary.Append([]byte{'h'}, binary.BigEndian, struct{ time, xmin, catalogXmin uint64 }{
		catalogXmin: h.xmin<<32 | h.xmin>>32}) // the epoch comes last
	if err := conn.Copy(ctx, "START_REPLICATION SLOT "+anchorSlot+" "+rows[0][2], reply, feedback); err != nil {
		return err
	}
	_, err = m.db.chores.query(ctx, reviewPatience,
		"SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'slotsync worker'")
	return err
}
