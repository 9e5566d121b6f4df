package data

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// A hold leaves a valid file, and changes only the plugin, which still ends with a zero.
func FuzzSlot(f *testing.F) {
	f.Add([]byte{})
	f.Add(make([]byte, slotSize))
	f.Add(bytes.Repeat([]byte{'x'}, slotSize))
	f.Fuzz(func(t *testing.T, raw []byte) {
		parseSlot("raw", raw)
		state := make([]byte, slotSize)
		copy(state, raw)
		binary.NativeEndian.PutUint32(state, slotMagic)
		binary.NativeEndian.PutUint32(state[slotChecksumAt:], slotChecksum(state))
		s, _ := parseSlot("sound", state)
		held, valid := parseSlot("held", s.heldState())
		if !valid || !held.Held() || held.state[slotSyncedAt-1] != 0 ||
			!bytes.Equal(held.state[slotCheckedFrom:slotPluginAt], state[slotCheckedFrom:slotPluginAt]) ||
			!bytes.Equal(held.state[slotSyncedAt:], state[slotSyncedAt:]) {
			t.Errorf("%+v has become %+v", s, held)
		}
		state[slotConfirmedAt]++
		if _, valid := parseSlot("damaged", state); valid {
			t.Error("a damaged slot is read")
		}
	})
}
