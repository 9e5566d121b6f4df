package remains

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// survey returns the survey of node 3 of a cluster with commands in its log.
func survey(t *testing.T, commands ...command.Command) Survey {
	t.Helper()
	s := Survey{Node: 3}
	fsm.New(nil).Read(func(empty *fsm.State) { s.State = empty.Clone() })
	for id, address := range map[protocol.NodeID]string{1: "10.0.0.1:7600", 2: "10.0.0.2:7600", 3: "10.0.0.3:7600"} {
		s.servers = append(s.servers, raft.Server{ID: consensus.ServerID(id), Address: raft.ServerAddress(address)})
	}
	for i, c := range commands {
		if result := s.State.Apply(uint64(i+1), 1, c); result.Refused != "" {
			t.Fatal(result.Refused)
		}
	}
	return s
}

// A node that has moved is looked for at its new address, too.
func TestAddressesAfterAMove(t *testing.T) {
	s := survey(t, command.AddNode{NodeID: 1, Address: "10.0.0.1:7800"},
		command.AddNode{NodeID: 2, Address: "10.0.0.22:7800"})
	want := map[protocol.NodeID][]string{1: {"10.0.0.1:7600", "10.0.1.1:7600"}, 2: {"10.0.0.22:7600", "10.0.0.2:7600"}}
	if got := s.Addresses([]string{"10.0.1.1:7600"}); !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// introductions are the answers of running nodes.
type introductions map[protocol.NodeID]peers.Introduction

func (all introductions) Call(_ context.Context, to protocol.NodeID, _ protocol.Message) (protocol.Message, error) {
	other, runs := all[to]
	if !runs {
		return nil, errors.New("no answer")
	}
	payload, err := json.Marshal(other)
	return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}, err
}

// A node counts as empty only if its directory certainly has no vote.
func TestEmpty(t *testing.T) {
	accepted, err := fsm.MemberChangeCommand(fsm.MemberChange{NodeID: 1, Identity: "A", Address: "10.0.0.1:7600"})
	if err != nil {
		t.Fatal(err)
	}
	empty := peers.Introduction{Identity: directory.Identity{ID: "A"}}
	joined, founder := empty, empty
	joined.Joined, founder.Founders = true, map[protocol.NodeID]string{1: "A"}
	for name, tt := range map[string]struct {
		log   []command.Command
		one   peers.Introduction // the answer of node 1
		seats map[protocol.NodeID]directory.Seat
		want  bool // it is empty
	}{
		"empty":                       {one: empty, want: true},
		"joined":                      {one: joined},
		"founder":                     {one: founder},
		"starting":                    {},
		"accepted as this log has it": {log: []command.Command{accepted}, one: empty},
		"accepted as another node has it": {one: empty,
			seats: map[protocol.NodeID]directory.Seat{1: {Identity: "A", Revision: 9}}},
		"another directory was accepted": {one: empty,
			seats: map[protocol.NodeID]directory.Seat{1: {Identity: "B", Revision: 9}}, want: true},
		"the node was removed": {one: empty, seats: map[protocol.NodeID]directory.Seat{1: {Revision: 9}}, want: true},
	} {
		peers := introductions{1: tt.one, 2: {Identity: directory.Identity{ID: "two", Joined: true}, Seats: tt.seats}}
		got, silent := survey(t, tt.log...).Empty(t.Context(), peers, []protocol.NodeID{1, 2, 4})
		if slices.Contains(got, 1) != tt.want || len(got) > 1 || len(silent) != 1 || silent[4] == nil {
			t.Errorf("%s: empty %v, silent %v", name, got, silent)
		}
	}
}
