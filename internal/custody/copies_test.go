package custody

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func at(timeline protocol.Epoch, lsn protocol.LSN) protocol.Position {
	return protocol.Position{Timeline: timeline, LSN: lsn}
}

// A database was adopted at 3/100, recovered at 4/150, and has failed over at 1005/200.
var lived = Facts{Database: &Database{ID: "a"}, Recovered: 1004, History: protocol.History{
	{Epoch: 4, Parent: 3, LSN: 100}, {Epoch: 1005, Parent: 4, LSN: 150}, {Epoch: 1006, Parent: 1005, LSN: 200}}}

func TestForeign(t *testing.T) {
	for name, c := range map[string]struct {
		copy Copy
		want string
	}{
		"empty":                         {},
		"an adopted replica":            {Copy{Position: at(3, 90), Database: "a"}, ""},
		"behind the recovery":           {Copy{Position: at(4, 150)}, ""},
		"a tail behind a fork":          {Copy{Position: at(1005, 210)}, ""},
		"a copy in progress":            {Copy{Position: at(2, 40), Fetched: true}, ""},
		"another database":              {Copy{Position: at(3, 90), Database: "b"}, `another database, "b"`},
		"an adopted fork":               {Copy{Position: at(2, 40), Database: "a"}, "neither written nor adopted"},
		"ahead of the adoption":         {Copy{Position: at(3, 101)}, "neither written nor adopted"},
		"the losing side of a recovery": {Copy{Position: at(4, 151)}, "only the writes up to timeline 4, LSN 150"},
		"a later primary of that side":  {Copy{Position: at(5, 160)}, "neither written nor adopted"},
		"the engine refuses":            {Copy{Position: at(4, 150), Refusal: "promoted by hand"}, "promoted by hand"},
	} {
		expect(t, name, lived.Foreign(1, c.copy), c.want)
		if lived.Dispensable(1, c.copy, nil) != (c.want != "") {
			t.Errorf("%s: only foreign data may be discarded", name)
		}
	}
}

func TestOrderedRewindIsNoLack(t *testing.T) {
	f := lived
	f.Confirmed = map[protocol.NodeID]protocol.Position{1: at(1005, 210), 2: at(1006, 220)}
	expect(t, "cut to the fork", f.Lacks(1, Copy{Position: at(1005, 200)}), "")
	expect(t, "cut further", f.Lacks(1, Copy{Position: at(1005, 199)}), "counts again at timeline 1005, LSN 200")
	expect(t, "copied anew", f.Lacks(1, Copy{Rewind: 1006}), "")
	expect(t, "an image from that time", f.Lacks(2, Copy{Rewind: 1006}), "counts again at timeline 1006, LSN 220")
}

func TestAdviceNamesTheNodeWithTheMostData(t *testing.T) {
	f := lived
	f.Confirmed = map[protocol.NodeID]protocol.Position{1: at(1006, 220)}
	expect(t, "alone", f.Lacks(1, Copy{}), "--to 1`. This node is empty")
	f.Others = map[protocol.NodeID]Copy{2: {Position: at(1006, 205)}, 3: {Position: at(1006, 210)},
		4: {Position: at(1006, 900), Database: "b"}}
	expect(t, "empty", f.Lacks(1, Copy{}), "--to 3`")
	expect(t, "ahead of the others", f.Lacks(1, Copy{Position: at(1006, 215)}), "--to 1`")
	expect(t, "nothing is remembered", f.Candidate(5, Copy{}), "--to 3`")
}

func TestAdviceNamesMoreDataWithoutAStateDirectory(t *testing.T) {
	f := lived
	f.Confirmed = map[protocol.NodeID]protocol.Position{1: at(1006, 220)}
	f.Stateless = map[protocol.NodeID]Copy{3: {Position: at(1006, 210)}, 4: {Position: at(1006, 900), Database: "b"}}
	const rescue = "node 3, which has lost its state directory, has more, up to timeline 1006, LSN 210"
	expect(t, "empty", f.Lacks(1, Copy{}), rescue)
	f.Others = map[protocol.NodeID]Copy{2: {Position: at(1006, 205)}}
	expect(t, "beside another node", f.Lacks(1, Copy{}), rescue)
	expect(t, "ahead of that node", f.Lacks(1, Copy{Position: at(1006, 209)}), rescue)
	if err := f.Lacks(1, Copy{Position: at(1006, 210)}); strings.Contains(err.Error(), "state directory") {
		t.Errorf("no other node has more of the cluster's data: %v", err)
	}
}

// The committed state protects the data even if no node remembers a position.
func TestCandidateNeedsTheCommittedData(t *testing.T) {
	f := lived
	expect(t, "empty", f.Candidate(1, Copy{}), "it has no data")
	expect(t, "a part of the adopted data", f.Candidate(1, Copy{Position: at(3, 99)}), "has reached timeline 3, LSN 100")
	f.Established = 1006
	expect(t, "an earlier timeline", f.Candidate(1, Copy{Position: at(1005, 200)}), "has reached timeline 1006, LSN 200")
	f.Permit = &Permit{Node: 1}
	expect(t, "permitted", f.Candidate(1, Copy{}), "")
	expect(t, "permitted, with another database", f.Candidate(1, Copy{Position: at(4, 1), Database: "b"}), "another")
}

// A database that is older than identities differs from every one that has an identity.
func TestUnnamedDatabase(t *testing.T) {
	unnamed := Copy{Position: at(1006, 210), Identifies: true}
	named, f := unnamed, lived
	named.Database = "b"
	expect(t, "in a new cluster", f.Foreign(1, unnamed), "another database")
	if f.Database = nil; f.Owns(named) {
		t.Error("a position counts before the identity is known")
	}
	f.Database = f.Serving(1006, unnamed)
	expect(t, "in its own cluster", f.Foreign(1, unnamed), "")
	expect(t, "a new database in that cluster", f.Foreign(1, named), "another database")
}

func TestLastCopy(t *testing.T) {
	f, reset := lived, Copy{Database: "a", Refusal: "reset", Position: at(1006, 900)}
	f.Confirmed = map[protocol.NodeID]protocol.Position{1: at(1006, 220)}
	beside := func(other Copy) error { return f.LastCopy(1, reset, map[protocol.NodeID]Copy{1: reset, 2: other}) }
	expect(t, "a complete node", beside(Copy{Position: at(1006, 220)}), "")
	expect(t, "a node that lags", beside(Copy{Position: at(1006, 219)}), "failover --to 2")
	expect(t, "an empty node", beside(Copy{}), "No node that answers")
	expect(t, "all are reset", beside(reset), "No node that answers")
	expect(t, "another database", f.LastCopy(1, Copy{Database: "b", Refusal: "reset"}, nil), "")
	expect(t, "the status beside no other copy", f.Kept(1, reset), "may have their last copy")
	f.Others = map[protocol.NodeID]Copy{2: {Position: at(1006, 220)}}
	expect(t, "the status beside a complete node", f.Kept(1, reset), "node discard 1")
	f.Permit = &Permit{Position: at(1006, 219)}
	expect(t, "the loss is accepted", beside(Copy{Position: at(1006, 219)}), "")
}

// After an upgrade by hand, one node has another database, and the others are empty or have that one too.
func TestOnlyDataGetsNoAdviceToDiscardIt(t *testing.T) {
	f, upgraded := lived, Copy{Database: "b", Position: at(1, 900)}
	for _, other := range []Copy{{}, upgraded} {
		f.Others = map[protocol.NodeID]Copy{2: other}
		for _, err := range []error{f.Kept(1, upgraded), f.Candidate(1, upgraded), f.Permissible(1007, 1, upgraded)} {
			if expect(t, "beside no usable data", err, "let a new cluster adopt"); strings.Contains(err.Error(), "discard") {
				t.Errorf("beside %+v: %v", other, err)
			}
		}
	}
	f.Others[3] = Copy{Database: "a", Position: at(1006, 220)}
	expect(t, "beside the cluster's data", f.Kept(1, upgraded), "node discard 1")
}
