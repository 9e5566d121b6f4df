package primary

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// defaultSlotLimit is how much WAL the slot of an absent member, or one that was left on a former
	// primary, may keep. The setting aiondb_ha.slot_limit changes it.
	defaultSlotLimit = 2 << 30
	// replicaMargin is how much replayed WAL a replica keeps, for members that are behind it when it is promoted.
	replicaMargin = 64 << 20
	// spareSlots is how many slots the node leaves free, for pg_basebackup and for users.
	spareSlots = 2
)

// Slots keeps WAL for the members, and helps a replica to copy logical slots.
type Slots struct {
	Role   *role.State
	Server *process.Server
	Peers  *session.Peers
	Chores *session.Session

	anchor anchor // owned by TendCopies
}

// slot is a row of pg_replication_slots. PostgreSQL allows only letters, digits and underscores in a name.
type slot struct {
	name                    string
	logical, active         bool
	failover, synced, holds bool         // holds: it keeps VACUUM from removing rows
	restart                 protocol.LSN // 0: it keeps no WAL
}

// slotView is what decides about the slots of a server.
type slotView struct {
	slots   []slot
	free    int
	end     protocol.LSN // flushed by a primary, replayed by a replica
	limit   protocol.LSN
	members map[string]protocol.LSN // the slots that should exist, with how far their nodes are; 0: unknown
	left    []string                // see LeftSlotsFile; empty unless another node is primary
	primary bool
	syncs   bool // sync_replication_slots is on
}

// planSlots returns the statements that bring the slots in order, and the warnings about them.
//
// The node advances the slots of members itself. So a failover waits for no slot, and the bound applies to
// these slots only, unlike max_slot_wal_keep_size.
func planSlots(v slotView) (statements, warnings []string) {
	floor := v.end - min(v.end, v.limit)
	drop := func(s slot) { statements = append(statements, "SELECT pg_drop_replication_slot('"+s.name+"')") }
	advance := func(s slot, to protocol.LSN) {
		if s.restart != 0 && to > s.restart {
			statements = append(statements, fmt.Sprintf("SELECT pg_replication_slot_advance('%s', '%s')", s.name,
				wal.FormatLSN(to)))
		}
	}
	missing := maps.Clone(v.members)
	for _, s := range v.slots {
		reached, wanted := v.members[s.name]
		delete(missing, s.name)
		member, left := strings.HasPrefix(s.name, stream.MemberPrefix+"node"), slices.Contains(v.left, s.name) && !s.synced
		switch {
		case v.primary && s.logical && (!s.failover || !v.syncs):
			warnings = append(warnings, fmt.Sprintf("the logical slot %s is lost in a failover: to keep it takes "+
				"PostgreSQL 17 or later, a slot with the option failover, and sync_replication_slots = on", s.name))
		case s.active:
		case member && (!wanted || s.restart == 0 || s.holds && s.restart < floor):
			drop(s)
		case member:
			advance(s, max(reached, floor))
		case left && (s.failover && v.syncs || s.restart != 0 && s.restart < floor):
			drop(s) // the first kind would be in the way of its copy from the primary
		case left:
			warnings = append(warnings, fmt.Sprintf("the slot %s is left from when this node was primary: drop it, or "+
				"the node does when it keeps %d MB of WAL", s.name, v.limit>>20))
		case s.restart != 0 && s.restart < floor:
			warnings = append(warnings, fmt.Sprintf("nobody uses the slot %s, which keeps over %d MB of WAL: start its "+
				"consumer, or drop it", s.name, v.limit>>20))
		}
	}
	for i, name := range slices.Sorted(maps.Keys(missing)) {
		if i >= v.free-spareSlots {
			return statements, append(warnings, "there is no slot to keep WAL for each member: raise max_replication_slots")
		}
		statements = append(statements, "SELECT pg_create_physical_replication_slot('"+name+"', true)")
	}
	return statements, warnings
}

// askSlots fills in what the server knows of a view.
func askSlots(ctx context.Context, chores *session.Session, v *slotView) error {
	synchronized := "failover, synced"
	if chores.Server.Programs().Major < 17 {
		synchronized = "false, false"
	}
	rows, err := chores.Query(ctx, pace.Patience, `SELECT
		CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
		current_setting('max_replication_slots'),
		pg_size_bytes(nullif(current_setting('aiondb_ha.slot_limit', true), ''));
		SELECT slot_name, slot_type = 'logical', active, `+synchronized+`, coalesce(xmin, catalog_xmin), restart_lsn
		FROM pg_replication_slots WHERE NOT temporary ORDER BY 1`)
	if err != nil {
		return err
	}
	v.end, v.free, v.limit = wal.LSNOrZero(rows[0][0]), process.Number(rows[0][1])-len(rows[1:]), defaultSlotLimit
	if limit, err := strconv.ParseUint(rows[0][2], 10, 64); err == nil {
		v.limit = protocol.LSN(limit)
	}
	for _, r := range rows[1:] {
		v.slots = append(v.slots, slot{name: r[0], logical: r[1] == "t", active: r[2] == "t", failover: r[3] == "t",
			synced: r[4] == "t", holds: r[5] != "", restart: wal.LSNOrZero(r[6])})
	}
	return nil
}

// Tend observes the slots, and carries out planSlots.
func (sl *Slots) Tend(ctx context.Context, now role.Standing, l process.Launch) ([]string, error) {
	s, chores := sl.Server, sl.Chores
	v := slotView{primary: now.Primacy != nil, syncs: l.SyncsSlots(), members: map[string]protocol.LSN{}}
	if err := askSlots(ctx, chores, &v); err != nil {
		return nil, err
	}
	reached := func(protocol.NodeID) protocol.LSN { return v.end - min(v.end, replicaMargin) }
	if v.primary {
		all, err := chores.Senders(ctx, now.Quorum)
		if err != nil {
			return nil, err
		}
		reached = all.Flushed
	} else if now.Target.Named() && now.Target.Established {
		if err := sl.loadLeftSlots(&v); err != nil {
			return nil, err
		}
	}
	for _, id := range now.Quorum.Nodes {
		if id != s.Node {
			v.members[stream.MemberName(id)] = reached(id)
		}
	}
	statements, warnings := planSlots(v)
	for _, statement := range statements {
		if sl.Role.Look().Primacy != now.Primacy {
			break
		}
		if _, err := chores.Query(ctx, pace.Patience, statement); err != nil {
			return warnings, err
		}
		if strings.Contains(statement, "pg_drop") {
			sl.Server.Log.Info("dropped a replication slot", "statement", statement)
		}
	}
	return warnings, nil
}

// holdWAL makes the slots of the members before a checkpoint of the primary. A server that has just started lacks them,
// and would remove WAL that replicas still read.
func (sl *Slots) holdWAL(ctx context.Context) {
	if now, p := sl.Role.Look(), sl.Server.Current(); now.Primacy != nil && p != nil {
		_, _ = sl.Tend(ctx, now, p.Launch) // the review reports an error
	}
}

// loadLeftSlots reads the names of left slots, and forgets those that are gone, because they may be used again.
func (sl *Slots) loadLeftSlots(v *slotView) error {
	if err := sl.Server.Load(data.LeftSlotsFile, &v.left); err != nil || len(v.left) == 0 {
		return err
	}
	v.left = slices.DeleteFunc(v.left, func(name string) bool {
		return !slices.ContainsFunc(v.slots, func(s slot) bool { return s.name == name })
	})
	return sl.Server.Save(data.LeftSlotsFile, v.left)
}

// PostgreSQL starts its copy of a logical slot at the replica's present transaction and checkpoint, and keeps it
// temporary until the original has got that far. So the slot of a consumer that is away would never be copied.
// But a copy starts no later than the replica's other slots. The node therefore holds a temporary slot, the anchor,
// at the position of the original. The catalog rows are still there, because the original has kept them on the primary.
const (
	anchorSlot = stream.MemberPrefix + "anchor"
	// anchorFor limits the life of an anchor. PostgreSQL starts the worker that copies slots at most every 10 s.
	anchorFor = 4 * pace.Patience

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

// TendCopies returns the primary's failover slots that this replica lacks, and helps PostgreSQL to copy them.
func (sl *Slots) TendCopies(t role.Target, l process.Launch) (lacking []string) {
	if !t.Named() || !l.SyncsSlots() {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.Current, sl.Server.Distances.To(t.Primary).Work())
	defer cancel()
	own, err := sl.Chores.Query(ctx, pace.Patience,
		"SELECT slot_name, temporary OR invalidation_reason IS NOT NULL FROM pg_replication_slots WHERE synced")
	if err != nil {
		return nil
	}
	var theirs [][]string
	if sl.Peers.Trusted {
		theirs, _ = sl.Peers.Ask(ctx, t.Peer(), originals) // a primary that does not answer is another fault
	}
	lacking, needed := planAnchor(own, theirs, func(at protocol.LSN) bool { return wal.Has(sl.Server.Data(), at) })
	switch held := sl.anchor.held != nil && sl.anchor.held.Err() == nil; {
	case held && needed == horizon{}:
		sl.anchor.release()
	case !held && needed != horizon{}:
		sl.anchor.held, sl.anchor.release = context.WithTimeout(t.Current, anchorFor)
		if err := sl.setAnchor(ctx, needed); err != nil {
			sl.anchor.release()
			sl.Server.Log.Debug("cannot help PostgreSQL to copy logical slots", "slots", lacking, "error", err)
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
func (sl *Slots) setAnchor(ctx context.Context, h horizon) error {
	conn, err := sl.Chores.Connect(ctx, "replication", "true")
	if err != nil {
		return err
	}
	defer context.AfterFunc(sl.anchor.held, func() { _ = conn.Close() })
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
	_, err = sl.Chores.Query(ctx, pace.Patience,
		"SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'slotsync worker'")
	return err
}
