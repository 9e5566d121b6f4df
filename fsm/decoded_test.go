package fsm

import (
	"reflect"
	"testing"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestDecodedValuesFollowTheKeys(t *testing.T) {
	must := func(c command.KvWrite, err error) command.KvWrite {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	s := NewState()
	var all []*State
	for i, c := range []command.KvWrite{
		must(PauseCommand(Mark{Reason: "why"})),
		must(MemberChangeCommand(MemberChange{NodeID: 4})),
		must(WriteSetCommand(WriteSet{Nodes: []protocol.NodeID{1}, Complete: []protocol.NodeID{1}})),
		must(PermitCommand(Permit{NodeID: 2})),
		must(MaintenanceCommand(NodeMark{NodeID: 2})),
		must(WitnessCommand(NodeMark{NodeID: 3})),
		must(MemberChangeCommand(MemberChange{NodeID: 4, Removed: true})),
		ResumeCommand(),
	} {
		s.Rules()
		if r := s.Apply(uint64(i+1), 1, c); !r.Changed {
			t.Fatalf("%s: %+v", c.Key, r)
		}
		all = append(all, s.Clone())
	}
	rules := all[6].Rules()
	rules.Pause.Reason, rules.Permit.NodeID, rules.Maintenance[0].NodeID, rules.Witnesses[0].NodeID = "", 9, 9, 9
	rules.WriteSet.Nodes[0], rules.WriteSet.Complete[0], all[6].MemberChanges()[0].NodeID = 9, 9, 9
	for i, s := range append(all, new(State)) {
		if got, want := s.Rules(), s.decodeRules(); !reflect.DeepEqual(got, want) {
			t.Errorf("state %d has the rules %+v, and its keys say %+v", i, got, want)
		}
		if got, want := s.MemberChanges(), s.decodeMemberChanges(); !reflect.DeepEqual(got, want) {
			t.Errorf("state %d has the changes %+v, and its keys say %+v", i, got, want)
		}
	}
}
