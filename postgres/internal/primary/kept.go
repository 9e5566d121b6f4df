package primary

import (
	"context"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

func createSlot(name string) string {
	return "SELECT pg_create_physical_replication_slot('" + name + "', true)"
}

// kept returns the slots for the members without a vote and for the archive, each with the WAL that it must keep.
func (sl *Slots) kept(now role.Standing, l process.Launch, v *slotView) map[string]protocol.LSN {
	kept := map[string]protocol.LSN{}
	for id, has := range now.Kept() {
		kept[stream.MemberName(id)] = has
	}
	if l.ArchiveMode() != "off" {
		from, segments := sl.Unarchived()
		kept[data.ArchiveSlot], v.owes = min(from, v.end), segments > 0
	}
	return kept
}

// planKept returns the slots that have to move back, after the statements of planSlots.
// kept is Slots.kept, and oldest returns where the server's WAL begins.
//
// A new slot begins at the last checkpoint, and a node makes its slots anew after a restart. The next checkpoint would
// then remove the WAL that the former slot has kept for a replica that is cut off.
//
// No slot goes before the oldest file. With a slot in file 0, which never exists, a checkpoint would remove all WAL.
func planKept(v slotView, kept map[string]protocol.LSN, statements []string, oldest func() protocol.LSN) (
	placed []slot) {
	for _, name := range slices.Sorted(maps.Keys(kept)) {
		at := protocol.LSN(0)
		unused := func(s slot) bool { return s.name == name && !s.active && !s.holds }
		if slices.Contains(statements, createSlot(name)) {
			at = v.end
		} else if i := slices.IndexFunc(v.slots, unused); i >= 0 {
			at = v.slots[i].restart
		}
		if to := max(kept[name], v.floor()); to < at {
			if to = max(to, oldest()); to < at {
				placed = append(placed, slot{name: name, restart: to})
			}
		}
	}
	return placed
}

// moveBack carries out planKept.
func (sl *Slots) moveBack(ctx context.Context, v slotView, kept map[string]protocol.LSN,
	statements []string) error {
	for _, s := range planKept(v, kept, statements, func() protocol.LSN { return wal.Oldest(sl.Server.Data()) }) {
		if err := sl.place(ctx, s); err != nil {
			return err
		}
	}
	return nil
}
