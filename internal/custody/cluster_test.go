package custody

import (
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Nodes derive the identity from what earlier versions have stored, so the derivation must never change.
func TestClusterID(t *testing.T) {
	id := ClusterID(map[protocol.NodeID]string{2: "B", 1: "A"})
	if id != "938a9feaa29b58544b9c2067" {
		t.Errorf("the identity is %s", id)
	}
	if !Strangers(id, ClusterID(map[protocol.NodeID]string{1: "A"})) || Strangers(id, ClusterID(nil)) {
		t.Error("want a stranger for other founders, and none for a directory without founders")
	}
}

// After any recoveries, of any directory and with any clocks, exactly one side goes on when all meet, and a
// recovery always supersedes the side that it has come from.
func TestModelOfRecoveries(t *testing.T) {
	var explore func(sides [3]Side, left int)
	explore = func(sides [3]Side, left int) {
		goOn := map[Recovery]bool{}
		for _, s := range sides {
			if !sides[0].Supersedes(s) && !sides[1].Supersedes(s) && !sides[2].Supersedes(s) {
				goOn[s.Recovery] = true
			}
		}
		if len(goOn) != 1 {
			t.Fatalf("%d sides go on of %+v", len(goOn), sides)
		}
		for i := 0; i < len(sides) && left > 0; i++ {
			for clock := range int64(3) {
				next, index := sides, sides[i].Since+100
				next[i] = Side{Recovery{Node: nodeID(i), At: time.Unix(clock, 0), Index: index}.After(sides[i].Recovery), index + 1}
				if !next[i].Supersedes(sides[i]) {
					t.Fatalf("%+v does not supersede %+v", next[i], sides[i])
				}
				explore(next, left-1)
			}
			joined := sides
			joined[(i+1)%3] = Side{sides[i].Recovery, sides[i].Since + 1}
			explore(joined, left-1)
		}
	}
	explore([3]Side{}, 4)
}

// Two copies of a directory are started in any order, and a peer hears of each start. Only the copy that ran last,
// or one that was made since, is accepted.
func TestModelOfClones(t *testing.T) {
	var explore func(disks [2]Mark, current [2]bool, peer Mark, left int)
	explore = func(disks [2]Mark, current [2]bool, peer Mark, left int) {
		for i := 0; i < len(disks) && left > 0; i++ {
			if peer.Outdates(disks[i]) == current[i] {
				t.Fatalf("disk %d of %+v, current %v, against %+v", i, disks, current, peer)
			}
			explore([2]Mark{disks[i], disks[i]}, [2]bool{current[i], current[i]}, peer.Merge(disks[i]), left-1)
			if started := disks; current[i] {
				started[i].Starts++
				explore(started, [2]bool{i == 0, i == 1}, peer.Merge(started[i]), left-1)
			}
		}
	}
	first := Mark{Starts: 1}
	explore([2]Mark{first, first}, [2]bool{true, true}, first, 6)
	replacement, lost := Mark{Since: 9, Starts: 1}, Mark{Starts: 5, Position: at(2, 7)}
	if lost.Outdates(replacement) || lost.Merge(replacement) != replacement {
		t.Error("the mark of a lost directory counts against its replacement")
	}
}

func TestRecoverable(t *testing.T) {
	five := []protocol.NodeID{1, 2, 3, 4, 5}
	own := View{Voters: five, Index: 50}
	for name, c := range map[string]struct {
		running map[protocol.NodeID]View
		want    string
	}{
		"nobody runs":               {},
		"a minority":                {map[protocol.NodeID]View{2: own}, ""},
		"replicas have no vote":     {map[protocol.NodeID]View{2: own, 6: own}, ""},
		"earlier voters":            {map[protocol.NodeID]View{2: {Voters: five[:4], Index: 40}}, ""},
		"a majority with this node": {map[protocol.NodeID]View{2: own, 3: own}, "nodes 1, 2, 3 are a majority"},
		"a leader":                  {map[protocol.NodeID]View{6: {Leader: 4}}, "node 4 as its leader"},
		"a later change":            {map[protocol.NodeID]View{2: {Changed: 60}}, "later members"},
		"later voters":              {map[protocol.NodeID]View{2: {Voters: five[1:], Index: 60}}, "later members"},
		"another recovery": {map[protocol.NodeID]View{7: {Side: Side{Recovery: Recovery{Node: 2, Index: 99}}}},
			"node 2 was recovered"},
	} {
		expect(t, name, Recoverable(1, own, c.running), c.want)
	}
}

// expect checks that an error has a text, or is nil if that is empty.
func expect(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", name, err, want)
	}
}
