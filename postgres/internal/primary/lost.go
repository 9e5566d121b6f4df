package primary

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A logical slot that a new primary lacks is lost on all nodes, because PostgreSQL then drops the copies. A node lacks
// its copies for a while after a rewind or a new copy of the data. So it makes way for a node that has more of them. If
// it alone has the last commits, it must take over all the same, and the nodes warn.
const (
	// seenFile has the last sighting.
	seenFile = "seen-slots"
	// lostFor is how long the warning lasts unless the slot is created again. It has to end by itself, because the
	// operator may have dropped the slot since the node's last look at the former primary.
	lostFor = 6 * pace.MemoryLong
)

// Count updates Usable. It reads files, because a node can be elected before its server answers.
func (sl *Slots) Count(context.Context) {
	var slots []data.Slot
	if p := sl.Server.Current(); p != nil && p.Launch.SyncsSlots() {
		slots, _ = data.ReadSlots(sl.Server.Data()) // a damaged slot is of no use
	}
	usable := int32(0)
	for _, s := range slots {
		if s.Survives() {
			usable++
		}
	}
	sl.usable.Store(usable)
}

// Usable returns how many failover slots this node could serve as primary.
func (sl *Slots) Usable() int { return int(sl.usable.Load()) }

// sighting has the logical slots of the primary of an epoch.
type sighting struct {
	Epoch protocol.Epoch `json:"epoch"`
	Names []string       `json:"names"`
}

// losses finds the logical slots that have disappeared from one primary to the next.
type losses struct {
	last sighting
	lost map[string]time.Time // nil before the first look
}

// observe takes the logical slots of the primary, which may be this node.
func (l *losses) observe(home *process.Home, epoch protocol.Epoch, names []string, now time.Time) {
	if l.lost == nil {
		l.lost = map[string]time.Time{}
		_ = home.Load(seenFile, &l.last) // without the file, other nodes warn
	}
	for _, name := range l.last.Names {
		if epoch != l.last.Epoch && !slices.Contains(names, name) {
			l.lost[name] = now
			home.Log.Warn("the new primary lacks a logical slot of the former one", "slot", name, "epoch", epoch)
		}
	}
	maps.DeleteFunc(l.lost, func(name string, _ time.Time) bool { return slices.Contains(names, name) })
	if names = slices.Sorted(slices.Values(names)); epoch != l.last.Epoch || !slices.Equal(names, l.last.Names) {
		l.last = sighting{epoch, names}
		_ = saveUnlessEmpty(home, seenFile, l.last, len(names)) // only a restart of the node needs it
	}
}

func (l *losses) warnings(now time.Time) (warnings codes.List) {
	maps.DeleteFunc(l.lost, func(_ string, at time.Time) bool { return now.Sub(at) >= lostFor })
	for _, name := range slices.Sorted(maps.Keys(l.lost)) {
		warnings.Addf(codes.PostgresSlotLost, "the logical slot %s did not survive the last change of primary: unless you "+
			"have dropped it, create it, and set its consumer up again", name)
	}
	return warnings
}

// logicalNames returns the names of the users' logical slots.
func (v slotView) logicalNames() (names []string) {
	for _, s := range v.slots {
		if s.logical && s.ofUser() {
			names = append(names, s.name)
		}
	}
	return names
}

// saveUnlessEmpty writes a file that names some slots, or removes it if there are none.
func saveUnlessEmpty(home *process.Home, file string, value any, slots int) error {
	if slots == 0 {
		return files.Remove(home.Path(file))
	}
	return home.Save(file, value)
}
