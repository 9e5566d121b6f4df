package primary

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestPlanCopies(t *testing.T) {
	at := func(restart protocol.LSN) map[string]slot {
		return map[string]slot{"s": {name: "s", restart: restart}}
	}
	const none, own, left, copied = 0, 1, 2, 3
	for name, c := range map[string]struct {
		kind           int
		slot           slot
		originals      map[string]slot
		steps, warning string
	}{
		"a new slot":                 {none, slot{}, at(0x950), "create('s', true) place 950", ""},
		"that keeps no WAL":          {none, slot{}, at(0), "create('s', false)", ""},
		"and then begins to":         {copied, slot{}, at(0x950), "place 950", ""},
		"whose WAL is gone":          {none, slot{}, at(0x910), "create('s', true) place 910", "would miss WAL"},
		"a consumer that reads":      {copied, slot{restart: 0x950}, at(0x960), "advance('s', '0/960')", ""},
		"ahead of this replica":      {copied, slot{restart: 0x950}, at(0xB00), "advance('s', '0/A00')", ""},
		"that begins a file again":   {copied, slot{restart: 0x960}, at(0x950), "place 950", ""},
		"that rests":                 {copied, slot{restart: 0x950}, at(0x950), "", ""},
		"beyond the limit":           {copied, slot{restart: 1}, at(1), "advance('s', '0/900')", "slot_limit"},
		"a primary that is silent":   {copied, slot{restart: 1}, nil, "advance('s', '0/900')", ""},
		"a dropped original":         {copied, slot{restart: 0x950}, map[string]slot{}, "drop('s')", ""},
		"whose copy is in use":       {copied, slot{restart: 0x950, active: true}, map[string]slot{}, "", ""},
		"a consumer of the copy":     {copied, slot{restart: 0x960, active: true}, at(0x950), "", "reads from this replica"},
		"an invalid copy":            {copied, slot{invalid: true}, at(0x950), "drop('s') create('s', true) place 950", ""},
		"an invalid original":        {copied, slot{restart: 0x950}, at(0), "drop('s') create('s', false)", ""},
		"a former primary's horizon": {left, slot{restart: 0x950, holds: true}, at(0x950), "place 950", ""},
		"a slot that was lost":       {left, slot{restart: 0x950}, map[string]slot{}, "", ""},
		"a left logical slot":        {left, slot{restart: 0x950, logical: true}, at(0x960), "", ""},
		"the replica's own slot":     {own, slot{restart: 1}, at(0x950), "", ""},
		"that the primary lacks":     {own, slot{restart: 1}, map[string]slot{}, "", ""},
	} {
		v := slotView{end: 0xA00, limit: 0x100, free: 1}
		if c.slot.name = "s"; c.kind >= own {
			v.slots = []slot{c.slot}
		}
		if c.kind >= left {
			v.left = []string{"s"}
		}
		if c.kind == copied {
			v.copied = v.left
		}
		p := planCopies(v, c.originals, func(at protocol.LSN) bool { return at > 0x910 })
		steps := slices.Clone(p.statements)
		for _, s := range p.placed {
			steps = append(steps, fmt.Sprintf("place %X", uint64(s.restart)))
		}
		got := strings.NewReplacer("SELECT pg_", "", "_physical", "", "_replication_slot", "", "replication_slot_", "").
			Replace(strings.Join(steps, " "))
		warning := strings.Join(codes.Texts(p.warnings), "")
		if got != c.steps || !strings.Contains(warning, c.warning) || c.warning == "" && warning != "" {
			t.Errorf("%s: %q and the warning %q, want %q and %q", name, got, warning, c.steps, c.warning)
		}
		if recorded := len(p.names) == 1; recorded != (c.kind == copied || got != "") {
			t.Errorf("%s: the copies are %q", name, p.names)
		}
	}
	p := planCopies(slotView{free: 1}, map[string]slot{"a": {name: "a"}, "b": {name: "b"}}, nil)
	if !slices.Equal(p.names, []string{"a"}) || len(p.warnings) != 1 || p.warnings[0].Code != codes.PostgresLimitTooLow ||
		!strings.Contains(p.warnings[0].Text, "slot b: raise") {
		t.Errorf("with room for one of two slots: %+v", p)
	}
}

func TestRisksOfSlots(t *testing.T) {
	sound := slotView{primary: true, syncs: true, gated: true, trusted: true}
	failover := slot{logical: true, failover: true}
	for _, c := range []struct {
		slot   slot
		change func(*slotView)
		want   string
	}{
		{failover, func(v *slotView) { v.syncs = false }, "is lost"},
		{failover, func(v *slotView) { v.gated = false }, "synchronized_standby_slots"},
		{slot{}, func(v *slotView) { v.trusted = false }, "is lost"},
	} {
		v := sound
		if c.change(&v); sound.risk(c.slot) != "" || !strings.Contains(v.risk(c.slot), c.want) {
			t.Errorf("%+v: %q, and %q with %+v", c.slot, sound.risk(c.slot), v.risk(c.slot), v)
		}
	}
}

// idle_replication_slot_timeout leaves a slot its position, and PostgreSQL refuses to advance it.
func TestInvalidSlotIsNotAdvanced(t *testing.T) {
	const member = "aiondb_ha_node2"
	v := slotView{end: 0xA00, limit: 0x100, members: map[string]protocol.LSN{member: 0xA00}, copied: []string{"s"},
		slots: []slot{{name: member, restart: 0x950, invalid: true}, {name: "s", restart: 1, invalid: true}}}
	steps, _ := planSlots(v)
	if steps = append(steps, planCopies(v, nil, nil).statements...); !slices.Equal(steps, []string{dropSlot(member)}) {
		t.Errorf("the steps are %q", steps)
	}
	if v.primary = true; !strings.Contains(v.risk(v.slots[1]), "invalidated") {
		t.Errorf("a primary says of a user's slot: %q", v.risk(v.slots[1]))
	}
}

func TestOnlyALastingFailureEndsTheCopying(t *testing.T) {
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		expired bool
		err     error
		futile  bool
	}{
		"a success":                {},
		"a success at the limit":   {expired: true},
		"no login on the primary":  {err: &pgwire.Error{Code: "08006"}},
		"a broken connection":      {err: errors.New("EOF")},
		"the time is up":           {true, context.Canceled, true},
		"a setting is missing":     {false, &pgwire.Error{Code: "22023"}, true},
		"the server is no standby": {false, &pgwire.Error{Code: "55000"}, true},
	} {
		ctx := t.Context()
		if c.expired {
			ctx = expired
		}
		if got := isFutile(ctx, c.err); got != c.futile {
			t.Errorf("%s: futile is %t", name, got)
		}
	}
}
