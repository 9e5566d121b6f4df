package major

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// carriesSlots is the first version from which pg_upgrade carries logical slots over.
const carriesSlots = 17

// foreseeSlots returns the notes of a rehearsal about the slots of this node, and the names of those that will be lost.
func foreseeSlots(home *process.Home, source bool) (notes, names []string, _ error) {
	var copies, carried []string
	slots, err := data.ReadSlots(home.Data())
	if err := errors.Join(err, home.Load(data.CopiedSlotsFile, &copies)); err != nil {
		return nil, nil, err
	}
	var lost []data.Slot
	for _, s := range slots {
		switch {
		case s.Held() && home.Programs().Major >= carriesSlots:
			return nil, nil, fmt.Errorf("the logical slot %s is held: drop or release it first, as `aiondb-ha status` says",
				s.Name)
		case !source && (s.Synced || slices.Contains(copies, s.Name)): // the source names the original
		case source && s.Logical && home.Programs().Major >= carriesSlots:
			carried = append(carried, s.Name)
		default:
			lost, names = append(lost, s), append(names, s.Name)
		}
	}
	if notes = describeLost(lost); len(carried) > 0 {
		notes = append(notes, "these logical slots continue only if their consumers have read all before the stop; "+
			"otherwise the upgrade goes back: "+strings.Join(carried, ", "))
	}
	return notes, names, nil
}

// unforeseenSlots returns those slots of a node's old data that are lost, although no rehearsal has said so. They are
// younger than the rehearsal, or another node than the source leads the new version.
func unforeseenSlots(home *process.Home, old []data.Slot, o upgrade.Order, leads bool) []data.Slot {
	return slices.DeleteFunc(slices.Clone(old), func(s data.Slot) bool {
		source := home.Node == o.Source
		named := slices.ContainsFunc(o.Nodes, func(n upgrade.Node) bool { return slices.Contains(n.LostSlots, s.Name) })
		carried := source && leads && s.Logical && files.Exists(home.DataPath("pg_replslot/"+s.Name))
		return named || carried || s.Synced && !source && !leads
	})
}

// describeLost returns notes with the names of all these slots.
func describeLost(slots []data.Slot) (notes []string) {
	names := map[bool][]string{}
	for _, s := range slots {
		names[s.Logical] = append(names[s.Logical], s.Name)
	}
	if logical := strings.Join(names[true], ", "); logical != "" {
		notes = append(notes, "these logical slots are lost: "+logical+
			". Create them again, and let their consumers start anew")
	}
	if physical := strings.Join(names[false], ", "); physical != "" {
		notes = append(notes, "these physical slots are lost: "+physical+
			". Create them again, and give their consumers a new base backup")
	}
	return notes
}
