package core

import (
	"maps"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestAdmission(t *testing.T) {
	list := []string{"a:1", "b:1", "c:1"}
	blank := func(id string) peers.Introduction {
		return peers.Introduction{Identity: Identity{ID: id}, Nodes: list}
	}
	begun := func(id string, founders ...string) peers.Introduction {
		i := blank(id)
		i.Founders = map[protocol.NodeID]string{}
		for n, founder := range founders {
			i.Founders[protocol.NodeID(n+1)] = founder
		}
		return i
	}
	joined := blank("B")
	joined.Joined = true
	other := blank("B")
	other.Nodes = list[:2]
	for name, c := range map[string]struct {
		others   map[protocol.NodeID]peers.Introduction
		founders string // their identities, by node; "": the node waits
		why      string // part of the reason
	}{
		"nobody answers":           {nil, "", "node 2, 3"},
		"a majority is not enough": {map[protocol.NodeID]peers.Introduction{2: blank("B")}, "", "node 3"},
		"all are new":              {map[protocol.NodeID]peers.Introduction{2: blank("B"), 3: blank("C")}, "A B C", ""},
		"another has begun with it": {map[protocol.NodeID]peers.Introduction{2: begun("B", "A", "B", "C")},
			"A B C", ""},
		"another has begun with its lost directory": {map[protocol.NodeID]peers.Introduction{2: begun("B", "lost", "B", "C"),
			3: blank("C")}, "", "node replace 1"},
		"another belongs to a cluster": {map[protocol.NodeID]peers.Introduction{2: joined, 3: blank("C")}, "",
			"node replace 1"},
		"another list": {map[protocol.NodeID]peers.Introduction{2: other, 3: blank("C")}, "", "same list"},
	} {
		founders, why := admission(1, blank("A"), c.others)
		var want map[protocol.NodeID]string
		for i, id := range strings.Fields(c.founders) {
			if want == nil {
				want = map[protocol.NodeID]string{}
			}
			want[protocol.NodeID(i+1)] = id
		}
		if !maps.Equal(founders, want) || !strings.Contains(why, c.why) || (why == "") != (founders != nil) {
			t.Errorf("%s: %v, %q", name, founders, why)
		}
	}
}

func TestAdviceForANodeThatJoins(t *testing.T) {
	seated := func(identity string, revision uint64) peers.Introduction {
		return peers.Introduction{Seats: map[protocol.NodeID]directory.Seat{2: {Identity: identity, Revision: revision}}}
	}
	founder := peers.Introduction{Identity: Identity{Founders: map[protocol.NodeID]string{1: "A", 2: "lost"}}}
	for name, c := range map[string]struct {
		one, three peers.Introduction
		want       string
	}{
		"a new ID": {peers.Introduction{Listed: []protocol.NodeID{1, 3}}, peers.Introduction{},
			"it is new"},
		"a member": {peers.Introduction{Listed: []protocol.NodeID{1, 2}}, peers.Introduction{},
			"node replace 2"},
		"a founder, by an old release": {founder, peers.Introduction{}, "node replace 2"},
		"one that was added":           {seated("lost", 5), peers.Introduction{}, "node replace 2"},
		"and then removed":             {seated("lost", 5), seated("", 6), "an ID that no other node has had"},
		"a removed founder":            {founder, seated("", 6), "an ID that no other node has had"},
	} {
		founders, why := admission(2, peers.Introduction{}, map[protocol.NodeID]peers.Introduction{1: c.one, 3: c.three})
		if founders != nil || !strings.Contains(why, c.want) {
			t.Errorf("%s: %v, %q", name, founders, why)
		}
	}
}
