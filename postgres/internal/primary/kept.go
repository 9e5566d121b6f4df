package primary

import (
	"context"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

func createSlot(name string) string {
	return "SELECT pg_create_physical_replication_slot('" + name + "', true)"
}

// planKept returns the slots of members without a vote that have to move back, after the statements of planSlots.
// kept is role.Standing.Kept, and oldest returns where the server's WAL begins.
//
// A new slot begins at the last checkpoint, and a node makes its slots anew after a restart. The next checkpoint would
// then remove the WAL that the former slot has kept for a replica that is cut off.
//
// No slot goes before the oldest file. With a slot in file 0, which never exists, a checkpoint would remove all WAL.
func planKept(v slotView, kept map[protocol.NodeID]protocol.LSN, statements []string, oldest func() protocol.LSN) (
	placed []slot) {
	for _, id := range slices.Sorted(maps.Keys(kept)) {
		name, at := stream.MemberName(id), protocol.LSN(0)
		unused := func(s slot) bool { return s.name == name && !s.active && !s.holds }
		if slices.Contains(statements, createSlot(name)) {
			at = v.end
		} else if i := slices.IndexFunc(v.slots, unused); i >= 0 {
			at = v.slots[i].restart
		}
		if to := max(kept[id], v.floor()); to < at {
			if to = max(to, oldest()); to < at {
				placed = append(placed, slot{name: name, restart: to})
			}
		}
	}
	return placed
}

// moveBack carries out planKept.
func (sl *Slots) moveBack(ctx context.Context, v slotView, kept map[protocol.NodeID]protocol.LSN,
	statements []string) error {
	for _, s := range planKept(v, kept, statements, func() protocol.LSN { return wal.Oldest(sl.Server.Data()) }) {
		if err := sl.place(ctx, s); err != nil {
			return err
		}
	}
	return nil
}
