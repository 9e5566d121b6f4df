package data

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// HeldPrefix begins the name of the output plugin of a held slot. No such plugin exists, so its consumer gets an
	// error. The slot keeps its position and its name, because some consumers silently create a missing slot.
	HeldPrefix = "aiondb_ha_held:"
	// PrimarySlotsFile lists the logical slots that a replica has last seen on its primary.
	PrimarySlotsFile = "primary-slots"
)

// The layout of ReplicationSlotOnDisk on 64-bit machines. Before version 17, the last two are zeroed padding.
const (
	slotMagic, slotSize                                = 0x1051CA1, 200
	slotChecksumAt, slotCheckedFrom                    = 4, 8
	slotDatabaseAt, slotPersistencyAt, slotConfirmedAt = 80, 84, 112
	slotInvalidatedAt, slotPluginAt                    = 104, 129
	slotSyncedAt, slotFailoverAt                       = 193, 194
)

// Slot is a user's replication slot as its file has it.
type Slot struct {
	Name      string
	Logical   bool
	Synced    bool // PostgreSQL has copied it from a primary
	Plugin    string
	Confirmed protocol.LSN

	temporary bool
	state     []byte
}

// Held reports whether the consumer gets an error until an operator decides.
func (s Slot) Held() bool { return strings.HasPrefix(s.Plugin, HeldPrefix) }

// Survives reports whether this is a failover slot that its consumer could use after a promotion.
func (s Slot) Survives() bool {
	return s.Logical && s.state[slotFailoverAt] != 0 && binary.NativeEndian.Uint32(s.state[slotInvalidatedAt:]) == 0
}

func slotChecksum(state []byte) uint32 {
	return crc32.Checksum(state[slotCheckedFrom:], crc32.MakeTable(crc32.Castagnoli))
}

func parseSlot(name string, state []byte) (_ Slot, valid bool) {
	order := binary.NativeEndian
	if len(state) != slotSize || order.Uint32(state) != slotMagic ||
		order.Uint32(state[slotChecksumAt:]) != slotChecksum(state) {
		return Slot{}, false
	}
	plugin, _, _ := bytes.Cut(state[slotPluginAt:slotSyncedAt], []byte{0})
	return Slot{Name: name, Logical: order.Uint32(state[slotDatabaseAt:]) != 0, Synced: state[slotSyncedAt] != 0,
		Plugin: string(plugin), Confirmed: protocol.LSN(order.Uint64(state[slotConfirmedAt:])),
		temporary: order.Uint32(state[slotPersistencyAt:]) != 0, state: state}, true
}

// heldState returns the contents of the slot's file with the HeldPrefix.
func (s Slot) heldState() []byte {
	state := slices.Clone(s.state)
	plugin := state[slotPluginAt:slotSyncedAt]
	clear(plugin)
	copy(plugin[:len(plugin)-1], HeldPrefix+s.Plugin)
	binary.NativeEndian.PutUint32(state[slotChecksumAt:], slotChecksum(state))
	return state
}

func slotFile(dir, name string) string { return filepath.Join(dir, "pg_replslot", name, "state") }

// ReadSlots returns the users' persistent slots in a data directory, whose server may run. After an error it returns
// those that it could read.
func ReadSlots(dir string) (slots []Slot, _ error) {
	paths, failed := files.List(filepath.Join(dir, "pg_replslot"), "", "")
	physical := physicalSlots(dir)
	for _, path := range paths {
		name := filepath.Base(path)
		if info, err := os.Lstat(path); err == nil && !info.IsDir() || strings.HasPrefix(name, stream.MemberPrefix) ||
			strings.HasSuffix(name, ".tmp") {
			continue
		}
		state, err := os.ReadFile(slotFile(dir, name))
		switch s, valid := parseSlot(name, state); {
		case errors.Is(err, os.ErrNotExist), s.temporary:
		case err != nil:
			failed = errors.Join(failed, err)
		case valid:
			slots = append(slots, s)
		case slices.Contains(physical, path):
			slots = append(slots, Slot{Name: name})
		default:
			failed = errors.Join(failed, fmt.Errorf("the replication slot in %s is damaged or has an unknown format: stop "+
				"the node, and move that directory elsewhere", path))
		}
	}
	return slots, failed
}

// SlotsToHold returns the logical slots that are not held, and have not advanced beyond a position.
func SlotsToHold(dir string, upTo protocol.LSN) ([]Slot, error) {
	if upTo == 0 {
		return nil, nil
	}
	slots, err := ReadSlots(dir)
	return slices.DeleteFunc(slots, func(s Slot) bool { return !s.Logical || s.Held() || s.Confirmed > upTo }), err
}

// holdSlots holds the SlotsToHold of a server that does not run.
func holdSlots(home *process.Home, upTo protocol.LSN) error {
	slots, err := SlotsToHold(home.Data(), upTo)
	for _, s := range slots {
		if err := home.Account().WriteFile(slotFile(home.Data(), s.Name), s.heldState()); err != nil {
			return fmt.Errorf("hold the logical slot %s: %w", s.Name, err)
		}
		home.Log.Warn("holding a logical slot, because its consumer may have read commits that were given up",
			"slot", s.Name, "plugin", s.Plugin)
	}
	return err
}

// LogicalSlots returns the names of the logical slots of a node and of its last primary, as far as they can be read.
func LogicalSlots(home *process.Home) (names []string) {
	_ = home.Load(PrimarySlotsFile, &names) // no fault here may prevent a recovery
	slots, _ := ReadSlots(home.Data())
	for _, s := range slots {
		if s.Logical {
			names = append(names, s.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
