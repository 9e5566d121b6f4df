package primary

import (
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestPlanSlots(t *testing.T) {
	member := stream.MemberName(2)
	for name, c := range map[string]struct {
		slot               slot
		statement, warning string
	}{
		"an absent member within the limit": {slot{name: member, restart: 0x950}, "", ""},
		"beyond it":                         {slot{name: member, restart: 1}, "advance('aiondb_ha_node2', '0/900')", ""},
		"and holding up VACUUM":             {slot{name: member, restart: 1, holds: true}, "drop", ""},
		"a removed member":                  {slot{name: stream.MemberName(9), restart: 0x950}, "drop", ""},
		"a slot of a user":                  {slot{name: "backup", restart: 1}, "", "slot_abandoned: nobody uses"},
		"one that was left":                 {slot{name: "left", restart: 0x950}, "", "left_over: the slot left is left"},
		"and exceeds the limit":             {slot{name: "left", restart: 1}, "drop", ""},
		"but is in use":                     {slot{name: "left", restart: 1, active: true}, "", ""},
	} {
		statements, warnings := planSlots(slotView{slots: []slot{c.slot, {name: member, active: true}}, end: 0xA00,
			limit: 0x100, left: []string{"left"}, members: map[string]protocol.LSN{member: 0}})
		var said string
		for _, w := range warnings {
			said += w.Code + ": " + w.Text
		}
		for _, pair := range [][2]string{{strings.Join(statements, ""), c.statement}, {said, c.warning}} {
			if !strings.Contains(pair[0], pair[1]) || pair[1] == "" && pair[0] != "" {
				t.Errorf("%s: %q, want %q", name, pair[0], pair[1])
			}
		}
	}
}

func TestVerdicts(t *testing.T) {
	for want, backends := range map[verdict][]backend{
		certain: {
			{state: "idle", query: "COMMIT"},
			{state: "idle in transaction", wrote: true},
			{state: "disabled", wrote: true, waitType: "Client", wait: "ClientRead"},
			{state: "active", query: "SELECT CASE WHEN true THEN 1 END"},
			{state: "active", wrote: true, waitType: "Lock", wait: "transactionid"},
		},
		afterQuorum: {{state: "active", wrote: true, waitType: "IPC", wait: "SyncRep", query: "INSERT INTO commits"}},
		inDoubt: {
			{state: "active", wrote: true},
			{state: "active", wrote: true, waitType: "IO", wait: "WALSync"},
			{state: "active", wrote: true, waitType: "IPC", wait: "SyncRep", query: "/* a\nb */ -- c\n commit"},
			{state: "active", waitType: "Client", wait: "ClientRead", query: "END"},
		},
	} {
		for _, b := range backends {
			if got := b.judge(); got != want {
				t.Errorf("%+v: verdict %d, want %d", b, got, want)
			}
		}
	}
}

func TestPlanAnchor(t *testing.T) {
	copies := [][]string{{"copied", "f"}, {"temporary", "t"}}
	theirs := [][]string{{"copied", "0/100", "1"}, {"before_the_wal", "0/FF", "2"}, {"temporary", "0/300", "4294967299"},
		{"missing", "0/200", "4294967300"}, {}}
	hasWAL := func(at protocol.LSN) bool { return at >= 0x100 }
	lacking, needed := planAnchor(copies, theirs, hasWAL)
	if !slices.Equal(lacking, []string{"before_the_wal", "missing", "temporary"}) ||
		needed != (horizon{0x200, 1<<32 + 3}) {
		t.Errorf("the replica lacks %q, and needs %+v", lacking, needed)
	}
	if lacking, needed := planAnchor(copies, nil, hasWAL); len(lacking) != 0 || needed != (horizon{}) {
		t.Errorf("for a primary without slots: %q, %+v", lacking, needed)
	}
}
