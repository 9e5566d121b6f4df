package primary

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// gateWorld is a primary whose timeline begins with the record at modelFirst.
type gateWorld struct {
	end, redo, durable, awaited protocol.LSN
	gate, seed                  protocol.LSN
	needed                      bool
	planned                     string // by a look that may be old
}

const modelFirst, modelEnd = 3, 5

var slotCall = regexp.MustCompile(`^SELECT pg_(\w+)\('(\w+)'(?:, '([^']+)')?`)

func (w gateWorld) plan() gateWorld {
	w.planned = planGate(gateView{needed: w.needed, gate: w.gate, seed: w.seed, first: modelFirst, durable: w.durable,
		awaited: w.awaited})
	return w
}

// run does with the planned statements what PostgreSQL does. An error drops all temporary slots. seen gets each state,
// because consumers see those between the statements too.
func (w gateWorld) run(seen func(gateWorld)) gateWorld {
	statements := w.planned
	w.planned = ""
	slots := map[string]*protocol.LSN{stream.GateSlot: &w.gate, seedSlot: &w.seed}
	for statement := range strings.SplitSeq(statements, "; ") {
		call := slotCall.FindStringSubmatch(statement)
		if call == nil {
			break
		}
		switch s := slots[call[2]]; {
		case call[1] == "create_physical_replication_slot" && *s == 0:
			*s = w.redo
		case call[1] == "copy_physical_replication_slot" && *s != 0 && *slots[call[3]] == 0:
			*slots[call[3]] = *s
		case call[1] == "drop_replication_slot" && *s != 0:
			*s = 0
		case call[1] == "replication_slot_advance" && *s != 0 && *s <= wal.LSNOrZero(call[3]):
			*s = wal.LSNOrZero(call[3])
		default:
			w.gate, w.seed = 0, 0
			return w
		}
		seen(w)
	}
	return w
}

// In every order of writes, confirmations, checkpoints, lost sessions and rounds, the gate passes only what no failover
// can remove. From every state, two rounds move it to the end of the WAL once the replicas have that.
func TestModelOfTheGate(t *testing.T) {
	safe := func(w gateWorld) {
		if w.gate != 0 && (w.gate > min(w.durable, w.awaited) || w.durable < modelFirst) {
			t.Fatalf("a consumer gets too much: %+v", w)
		}
	}
	start := gateWorld{end: modelFirst, redo: 1, needed: true}
	for queue, seen := []gateWorld{start}, map[gateWorld]bool{start: true}; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		for _, event := range []func(*gateWorld){
			func(w *gateWorld) { w.end = min(w.end+1, modelEnd) },
			func(w *gateWorld) { w.durable = min(w.durable+1, w.end) },
			func(w *gateWorld) { w.awaited = min(w.awaited+1, w.end) },
			func(w *gateWorld) { w.redo = w.end },
			func(w *gateWorld) { w.gate, w.seed = 0, 0 },
			func(w *gateWorld) { w.needed = !w.needed },
			func(w *gateWorld) { *w = w.plan() },
			func(w *gateWorld) { *w = w.run(safe) },
		} {
			next := w
			if event(&next); !seen[next] {
				seen[next], queue = true, append(queue, next)
			}
		}
		w.durable, w.awaited = w.end, w.end
		want := gateWorld{}
		if w = w.plan().run(safe).plan().run(safe); w.needed {
			want.gate = w.end
		}
		if w.gate != want.gate || w.seed != 0 {
			t.Fatalf("two rounds lead from %+v to %+v", queue[0], w)
		}
	}
}

func TestOwnSlots(t *testing.T) {
	names := ownSlots(`aiondb_ha_node2, "site",Archive ,aiondb_ha_quorum`)
	if !slices.Equal(names, []string{"site", "archive"}) {
		t.Fatalf("the operator's slots are %q", names)
	}
	if least, obstacle := slowest(names, map[string]protocol.LSN{"archive": 7}, 9); least != 0 ||
		!strings.Contains(obstacle, `"site"`) {
		t.Errorf("with a missing slot: %d, %q", least, obstacle)
	}
	at := map[string]protocol.LSN{"site": 9, "archive": 10}
	if least, obstacle := slowest(names, at, 9); least != 9 || obstacle != "" {
		t.Errorf("with slots that keep up: %d, %q", least, obstacle)
	}
}
