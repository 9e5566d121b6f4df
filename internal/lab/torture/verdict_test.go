package torture

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

func deadline(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

const (
	ms  = time.Millisecond
	sec = time.Second
)

// ack is a write that the primary of an epoch acknowledged. It took 2 ms.
func ack(key string, epoch protocol.Epoch, at time.Duration) localcluster.Op {
	return localcluster.Op{
		Key: key, Kind: localcluster.OpPut, Value: "v" + key, Outcome: localcluster.OK,
		Epoch: epoch, LSN: protocol.LSN(at + 1), Node: protocol.NodeID(epoch), Start: at - 2*ms, End: at,
	}
}

func TestUsable(t *testing.T) {
	for _, tt := range []struct {
		name        string
		nodes       int
		disruptions []Disruption
		want        string
	}{
		{"nothing happened", 3, nil, "[{0s 10s}]"},
		{"one down", 3, []Disruption{{Kind: Down, Node: 1, From: sec, To: 2 * sec}}, "[{0s 10s}]"},
		{"two down", 3, []Disruption{{Kind: Down, Node: 1, From: sec, To: 3 * sec},
			{Kind: Paused, Node: 2, From: 2 * sec, To: 4 * sec}}, "[{0s 2s} {3s 10s}]"},
		{"down for good", 3, []Disruption{{Kind: Down, Node: 1, From: sec}, {Kind: Full, Node: 2, From: 2 * sec}},
			"[{0s 2s}]"},
		{"a chain has two quorums", 3, []Disruption{{Kind: Cut, Node: 1, Peer: 2, From: sec, To: 2 * sec}}, "[{0s 10s}]"},
		{"all cut off from each other", 3, []Disruption{
			{Kind: Cut, Node: 1, Peer: 2, From: sec, To: 2 * sec}, {Kind: Cut, Node: 2, Peer: 3, From: sec, To: 2 * sec},
			{Kind: OneWay, Node: 3, Peer: 1, From: sec, To: 2 * sec},
		}, "[{0s 1s} {2s 10s}]"},
		{"cut from the clients", 3, []Disruption{{Kind: Cut, Node: 1, From: sec, To: 2 * sec}}, "[{0s 10s}]"},
		{"slow is connected", 3, []Disruption{{Kind: Slow, Node: 1, From: sec}, {Kind: Slow, Node: 2, From: sec}},
			"[{0s 10s}]"},
		{"a ring of five has no three that are all connected", 5, []Disruption{
			{Kind: Cut, Node: 1, Peer: 3, From: sec}, {Kind: Cut, Node: 2, Peer: 4, From: sec},
			{Kind: Cut, Node: 3, Peer: 5, From: sec},
			{Kind: Cut, Node: 4, Peer: 1, From: sec}, {Kind: Cut, Node: 5, Peer: 2, From: sec},
		}, "[{0s 1s}]"},
	} {
		if got := fmt.Sprint(usable(tt.disruptions, []electorate{firstVoters(tt.nodes)}, 0, 10*sec)); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// While a voter is added or removed, a quorum is needed before and after the change.
func TestUsableWhileVotersChange(t *testing.T) {
	one, two, three := []protocol.NodeID{1, 2, 3}, []protocol.NodeID{1, 2, 3, 4}, []protocol.NodeID{2, 3, 4}
	voters := []electorate{{Sets: [][]protocol.NodeID{one}}, {From: 2 * sec, Sets: [][]protocol.NodeID{one, two}},
		{From: 4 * sec, Sets: [][]protocol.NodeID{two}}, {From: 6 * sec, Sets: [][]protocol.NodeID{two, three}},
		{From: 8 * sec, Sets: [][]protocol.NodeID{three}}}
	for _, tt := range []struct {
		dead []protocol.NodeID
		want string
	}{
		{nil, "[{0s 10s}]"},
		{[]protocol.NodeID{1}, "[{0s 10s}]"},
		{[]protocol.NodeID{4}, "[{0s 10s}]"},
		{[]protocol.NodeID{1, 4}, "[{0s 2s} {8s 10s}]"},
		{[]protocol.NodeID{1, 2}, "[{8s 10s}]"},
		{[]protocol.NodeID{2, 3}, "[]"},
	} {
		var disruptions []Disruption
		for _, id := range tt.dead {
			disruptions = append(disruptions, Disruption{Kind: Down, Node: id})
		}
		if got := fmt.Sprint(usable(disruptions, voters, 0, 10*sec)); got != tt.want {
			t.Errorf("without %v: %s, want %s", tt.dead, got, tt.want)
		}
	}
}

func TestLastAckAfterCut(t *testing.T) {
	rec := record{
		results: []StepResult{
			{Step: Step{N: 1, Fault: FaultIsolate}, Node: 1, From: sec, To: 3 * sec},
			{Step: Step{N: 2, Fault: FaultPartial}, Node: 2, From: 4 * sec, To: 6 * sec},
		},
		disruptions: []Disruption{
			{Step: 1, Kind: Cut, Node: 1, Peer: 2, From: sec, To: 3 * sec},
			{Step: 1, Kind: Cut, Node: 1, Peer: 3, From: sec + 10*ms, To: 3 * sec},
			{Step: 2, Kind: Cut, Node: 2, Peer: 3, From: 4 * sec, To: 6 * sec},
		},
		history: localcluster.History{Ops: []localcluster.Op{
			ack("a", 1, sec+5*ms), ack("b", 1, sec+110*ms), ack("c", 2, 2*sec), ack("d", 1, 3*sec+ms), ack("e", 2, 5*sec),
		}},
	}
	if got := lastAckAfterCut(rec); got != 100*ms {
		t.Errorf("%v, want 100ms", got)
	}
}

func TestDifference(t *testing.T) {
	for _, tt := range []struct {
		a, b map[string]string
		want [3]string
	}{
		{map[string]string{"k": "v"}, map[string]string{"k": "v"}, [3]string{}},
		{map[string]string{"k": "v", "l": ""}, map[string]string{"k": "v"}, [3]string{"l", "", ""}},
		{map[string]string{"k": "v"}, map[string]string{"k": "w", "j": "x"}, [3]string{"j", "", "x"}},
		{map[string]string{"k": "v"}, map[string]string{"k": "w"}, [3]string{"k", "v", "w"}},
	} {
		if key, a, b := difference(tt.a, tt.b); [3]string{key, a, b} != tt.want {
			t.Errorf("%v and %v: %q, %q, %q", tt.a, tt.b, key, a, b)
		}
	}
}
