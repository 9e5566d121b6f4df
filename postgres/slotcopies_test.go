package postgres

import (
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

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
	if lacking, needed := planAnchor(copies, nil, hasWAL); len(lacking) != 1 || needed != (horizon{}) {
		t.Errorf("without an answer of the primary: %q, %+v", lacking, needed)
	}
}
