package primary

import (
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestPlanKept(t *testing.T) {
	name := stream.MemberName(4)
	for what, c := range map[string]struct {
		slot                     slot // without a name, there is none
		created                  bool
		has, limit, oldest, want protocol.LSN
	}{
		"a new slot":                 {created: true, has: 50, limit: 200, oldest: 16, want: 50},
		"of an unknown position":     {created: true, limit: 200, oldest: 16, want: 16},
		"beyond the limit":           {created: true, has: 50, limit: 30, oldest: 16, want: 70},
		"without a list of files":    {created: true, has: 50, limit: 200, oldest: protocol.MaxLSN},
		"no slot is free":            {has: 50, limit: 200, oldest: 16},
		"that of a former voter":     {slot: slot{name: name, restart: 90}, has: 50, limit: 200, oldest: 16, want: 50},
		"one that keeps all":         {slot: slot{name: name, restart: 16}, limit: 200, oldest: 16},
		"one that a stream uses":     {slot: slot{name: name, restart: 90, active: true}, limit: 200, oldest: 16},
		"one that a stream has used": {slot: slot{name: name, restart: 90, holds: true}, limit: 200, oldest: 16},
	} {
		var statements []string
		if c.created {
			statements = append(statements, createSlot(name))
		}
		var got protocol.LSN
		for _, s := range planKept(slotView{slots: []slot{c.slot}, end: 100, limit: c.limit},
			map[string]protocol.LSN{"aiondb_ha_node4": c.has}, statements, func() protocol.LSN { return c.oldest }) {
			got = s.restart
		}
		if got != c.want {
			t.Errorf("%s: it moves to %d, want %d", what, got, c.want)
		}
	}
}
