package plan

import (
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestShutOut(t *testing.T) {
	type ids = []protocol.NodeID
	type lists = ClosedLinks
	three, five := ids{1, 2, 3}, ids{1, 2, 3, 4, 5}
	for name, c := range map[string]struct {
		voters, alive ids
		closed        lists
		want          ids
	}{
		"no firewall":                  {three, three, nil, nil},
		"no firewall and no majority":  {three, ids{1}, nil, nil},
		"a node accepts nothing":       {three, three, lists{1: {3}, 2: {3}}, ids{3}},
		"a node opens nothing":         {three, three, lists{3: {1, 2}}, ids{3}},
		"one link":                     {three, three, lists{1: {3}}, nil},
		"the only link":                {three, ids{1, 3}, lists{1: {3}}, ids{1, 3}},
		"a node without a vote":        {three, three, lists{4: three}, nil},
		"two of five":                  {five, five, lists{1: {4, 5}, 2: {4, 5}, 3: {4, 5}, 4: {5}, 5: {4}}, ids{4, 5}},
		"two of four links are closed": {five, five, lists{1: {5}, 5: {2}}, nil},
	} {
		got := only(c.alive, func(id protocol.NodeID) bool { return c.closed.ShutOut(id, c.voters, c.alive) != nil })
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the nodes %v are shut out, want %v", name, got, c.want)
		}
	}
}
