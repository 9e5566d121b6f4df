package upgrade

import (
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestPrimaryStopsOnlyIfANodeMayFollow(t *testing.T) {
	all := []protocol.NodeID{1, 2, 3}
	for _, c := range []struct {
		drained       []protocol.NodeID
		paused, stops bool
	}{{nil, true, true}, {all[1:], true, true}, {all[:2], false, true}, {all[:1], true, false}, {all, false, false}} {
		v := View{Order: Order{ID: 1, Phase: Rehearsing, Source: 1}, Local: 1, Leads: true, Serves: true, Members: all,
			Quorum: protocol.NewWriteQuorum(all, nil), Paused: c.paused, Drained: c.drained}
		for _, id := range all {
			v.Nodes = append(v.Nodes, Node{ID: id, Stage: Checked})
		}
		if next, due := v.Advance(); (v.Task() == Seal) != c.stops || (due && next.Phase == WentBack) == c.stops {
			t.Errorf("%+v: the task is %q, and the next phase %q (due: %v)", c, v.Task(), next.Phase, due)
		}
	}
}
