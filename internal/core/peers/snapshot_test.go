package peers

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestTableSaysWhoWouldLoseASlot(t *testing.T) {
	databases := map[protocol.NodeID]*failover.Condition{
		2: {Findings: codes.Of(codes.PostgresSlotCopyBehind, "it lacks a slot")},
		3: {Findings: codes.Of(codes.PostgresSlotLeftOver, "it has an old slot")},
		4: nil, // a witness
	}
	s := Snapshot{records: map[protocol.NodeID]*Record{}, now: time.Now(), local: 1}
	for id, db := range databases {
		s.records[id] = &Record{report: &report{Readiness: Readiness{Database: db, At: s.now, Slots: int(id)}}}
	}
	table := succession.Table{Local: 1, Nodes: map[protocol.NodeID]succession.Node{}}
	s.Describe(&table, nil)
	for id := range databases {
		if n := table.Nodes[id]; n.Loses != (id == 2) || n.Slots != int(id) {
			t.Errorf("node %d has %d slots, and loses one: %v", id, n.Slots, n.Loses)
		}
	}
}
