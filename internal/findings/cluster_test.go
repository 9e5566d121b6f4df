package findings

import (
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestListDiffers(t *testing.T) {
	for _, c := range []struct {
		listed  int
		voters  []protocol.NodeID
		changed []protocol.NodeID
		differs bool
	}{
		{3, []protocol.NodeID{1, 2, 3}, nil, false}, {3, nil, nil, false}, {3, []protocol.NodeID{1, 2, 3, 4, 5}, nil, true},
		{5, []protocol.NodeID{1, 2, 3}, nil, true}, {3, []protocol.NodeID{1, 2, 4}, nil, true},
		{0, []protocol.NodeID{1, 2, 4}, nil, false}, {3, []protocol.NodeID{1, 2, 4}, []protocol.NodeID{3, 4}, false},
		{3, []protocol.NodeID{1, 2, 4}, []protocol.NodeID{3}, true},
	} {
		var changes []fsm.MemberChange
		for _, id := range c.changed {
			changes = append(changes, fsm.MemberChange{NodeID: id})
		}
		if warning := ListDiffers(c.listed, c.voters, changes); (warning != "") != c.differs {
			t.Errorf("%d listed, voters %v: %q", c.listed, c.voters, warning)
		}
	}
}
