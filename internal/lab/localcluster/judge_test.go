package localcluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	ms  = time.Millisecond
	sec = time.Second
)

// ack is a write that the primary of an epoch acknowledged. It took 2 ms.
func ack(key string, epoch protocol.Epoch, at time.Duration) Op {
	return Op{Key: key, Kind: OpPut, Value: "v" + key, Outcome: OK, Epoch: epoch, LSN: protocol.LSN(at + 1),
		Node: protocol.NodeID(epoch), Start: at - 2*ms, End: at}
}

// sharedOps are requests to two shared keys, and one to a key that is written once.
func sharedOps() []Op {
	return []Op{
		{Key: "shared/kv-0", Kind: OpPut, Value: "a", Outcome: OK, Rev: 5, Start: 1 * sec, End: 1010 * ms},
		{Key: "shared/kv-0", Kind: OpGet, Seen: "a", Outcome: OK, Rev: 5, Start: 2 * sec, End: 2010 * ms},
		{Key: "shared/kv-0", Kind: OpCompare, Old: "a", Value: "b", Outcome: OK, Rev: 9, Start: 3 * sec, End: 3010 * ms},
		{Key: "shared/kv-0", Kind: OpGet, Seen: "b", Outcome: OK, Rev: 9, Start: 5 * sec, End: 5010 * ms},
		{Key: onceKey(4, 7), Kind: OpPut, Value: "u", Outcome: OK, Rev: 11, Start: 3 * sec, End: 3010 * ms},
		{Key: "shared/data-0", Kind: OpPut, Value: "d", Outcome: OK, Epoch: 1, LSN: 3, Node: 1, Start: 3 * sec,
			End: 3001 * ms},
		{Key: "shared/data-0", Kind: OpGet, Seen: "d", Outcome: OK, Epoch: 1, LSN: 3, Node: 2, Start: 5 * sec,
			End: 5001 * ms},
	}
}

// healthy is the history of a run without violations, in which the primary of epoch 1 was
// killed after 4 s.
func healthy() History {
	h := History{
		Ops: sharedOps(), Data: map[string]string{}, KV: map[string]string{onceKey(4, 7): "u"},
		Faults: []Fault{{Name: "kill", Step: 1, Interval: Interval{4 * sec, 7 * sec}}},
		Usable: []Interval{{0, 10 * sec}},
	}
	for i := 1; i < 1000; i++ {
		at, epoch := time.Duration(i)*10*ms, protocol.Epoch(1)
		if at > 4*sec {
			if epoch = 2; at < 4300*ms {
				continue
			}
		}
		a := ack(onceKey(0, i), epoch, at)
		h.Ops = append(h.Ops, a)
		h.Data[a.Key] = a.Value
	}
	return h
}

func (h *History) add(ops ...Op) { h.Ops = append(h.Ops, ops...) }

// silentFrom removes all acknowledgements of the database after a time.
func (h *History) silentFrom(at time.Duration) {
	var ops []Op
	for _, o := range h.Ops {
		if o.Epoch == 0 || o.End <= at {
			ops = append(ops, o)
		}
	}
	h.Ops = ops
}

// Each violation is found, without false ones.
func TestJudgeFindsEachViolation(t *testing.T) {
	const lost, notLinearizable, stale = "1 acknowledged writes are lost, the first: ",
		"1 of 2 keys are not linearizable: ", "1 reads returned an old value"
	for _, tt := range []struct {
		name string
		do   func(*History)
		want []string // the beginnings of the violations
	}{
		{"all is well", func(*History) {}, nil},
		{"an acknowledged write is missing", func(h *History) { delete(h.Data, onceKey(0, 100)) },
			[]string{lost + "[998ms 1s]"}},
		{"an acknowledged write has another value", func(h *History) { h.Data[onceKey(0, 100)] = "x" }, []string{lost}},
		{"an acknowledged write to /v1/kv is missing", func(h *History) { clear(h.KV) }, []string{lost + "[3s 3.01s]"}},
		{"the data is unknown", func(h *History) { h.Data, h.KV = nil, nil }, nil},
		{"the old primary acknowledges after the new one", func(h *History) {
			a := ack(onceKey(9, 9), 1, 4500*ms)
			h.add(a)
			h.Data[a.Key] = a.Value
		}, []string{"1 writes were acknowledged by an older epoch after a newer one, the first: [4.498s 4.5s]"}},
		{"the old primary acknowledges a shared key after the new one", func(h *History) {
			h.add(Op{Key: "shared/data-1", Kind: OpPut, Value: "z", Outcome: OK, Epoch: 1, LSN: 9, Node: 1, Start: 3900 * ms,
				End: 4600 * ms})
		}, []string{"1 writes were acknowledged by an older epoch"}},
		{"a read of an old value", func(h *History) {
			h.add(Op{Key: "shared/kv-0", Kind: OpGet, Seen: "a", Outcome: OK, Rev: 5, Start: 6 * sec, End: 6010 * ms})
		}, []string{stale, notLinearizable + "key shared/kv-0"}},
		{"a write to a shared key is lost", func(h *History) {
			h.add(Op{Key: "shared/data-0", Kind: OpGet, Outcome: OK, Start: 9 * sec, End: 9010 * ms})
		}, []string{stale, notLinearizable + "key shared/data-0"}},
		{"two compares win against the same value", func(h *History) {
			h.add(Op{Key: "shared/kv-0", Kind: OpCompare, Old: "a", Value: "c", Outcome: OK, Rev: 10, Start: 3 * sec,
				End: 5020 * ms})
		}, []string{notLinearizable}},
		{"a compare loses against the value it asked for", func(h *History) {
			h.add(Op{Key: "shared/kv-0", Kind: OpCompare, Old: "b", Value: "c", Outcome: Differs, Start: 6 * sec,
				End: 6020 * ms})
		}, []string{notLinearizable}},
		{"a value that was never written", func(h *History) {
			h.add(Op{Key: "shared/data-0", Kind: OpGet, Seen: "?", Outcome: OK, LSN: 3, Start: 9 * sec, End: 9010 * ms})
		}, []string{notLinearizable}},
		{"one revision for two values", func(h *History) {
			h.add(Op{Key: "shared/kv-0", Kind: OpPut, Value: "q", Outcome: OK, Rev: 9, Start: 6 * sec, End: 6010 * ms})
		}, []string{notLinearizable + "key shared/kv-0: values and revisions do not match"}},
		{"no primary for longer than allowed", func(h *History) { h.silentFrom(4 * sec) },
			[]string{"no write was acknowledged for 6s from 4s on, although a quorum was connected"}},
		{"no primary, and no quorum either", func(h *History) {
			h.silentFrom(4 * sec)
			h.Usable = []Interval{{0, 4001 * ms}, {9 * sec, 10 * sec}}
		}, nil},
		{"nothing was written at all", func(h *History) { h.Ops, h.Usable = nil, nil },
			[]string{"no write was acknowledged"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := healthy()
			tt.do(&h)
			got := Judge(h, 10*sec).Violations()
			if len(got) != len(tt.want) {
				t.Fatalf("got %q, want %q", got, tt.want)
			}
			for i, want := range tt.want {
				if !strings.HasPrefix(got[i], want) {
					t.Errorf("got %q, want %q", got[i], want)
				}
			}
		})
	}
}

func TestStaleReads(t *testing.T) {
	write := func(lsn protocol.LSN, start, end time.Duration) Op {
		return Op{Key: "k", Kind: OpPut, Value: fmt.Sprint(lsn), Outcome: OK, LSN: lsn, Start: start, End: end}
	}
	read := func(lsn protocol.LSN, start time.Duration) Op {
		return Op{Key: "k", Kind: OpGet, Seen: fmt.Sprint(lsn), Outcome: OK, LSN: lsn, Start: start, End: start + ms}
	}
	for _, tt := range []struct {
		name string
		ops  []Op
		want int
	}{
		{"nothing", nil, 0},
		{"current", []Op{write(1, 0, 2*ms), read(1, 3*ms), write(2, 4*ms, 6*ms), read(2, 7*ms)}, 0},
		{"old", []Op{write(1, 0, 2*ms), write(2, 4*ms, 6*ms), read(1, 7*ms), read(1, 8*ms)}, 2},
		{"during the write either value is current", []Op{write(1, 0, 2*ms), write(2, 4*ms, 20*ms), read(1, 7*ms)}, 0},
		{"older than another read", []Op{write(1, 0, 2*ms), write(2, 4*ms, 20*ms), read(2, 7*ms), read(1, 9*ms)}, 1},
		{"nothing found after a write", []Op{write(1, 0, 2*ms),
			{Key: "k", Kind: OpGet, Outcome: OK, Start: 3 * ms, End: 4 * ms}}, 1},
		{"another key", []Op{write(9, 0, 2*ms), {Key: "l", Kind: OpGet, Outcome: OK, Start: 3 * ms, End: 4 * ms}}, 0},
		{"refused", []Op{write(9, 0, 2*ms), {Key: "k", Kind: OpGet, Outcome: Refused, Start: 3 * ms, End: 4 * ms}}, 0},
	} {
		if got := StaleReads(tt.ops); len(got) != tt.want {
			t.Errorf("%s: %d, want %d: %+v", tt.name, len(got), tt.want, got)
		}
	}
}

func TestDualPrimaryAcks(t *testing.T) {
	for _, tt := range []struct {
		name string
		acks []Op
		want int
	}{
		{"nothing", nil, 0},
		{"one after the other", []Op{ack("a", 1, 10*ms), ack("b", 2, 20*ms), ack("c", 3, 30*ms)}, 0},
		{"recorded out of order", []Op{ack("b", 2, 20*ms), ack("a", 1, 10*ms)}, 0},
		{"at the same time is not after", []Op{ack("a", 2, 20*ms), ack("b", 1, 20*ms)}, 0},
		{"an old primary", []Op{ack("a", 1, 10*ms), ack("b", 2, 20*ms), ack("c", 1, 30*ms), ack("d", 1, 31*ms),
			ack("e", 2, 40*ms)}, 2},
		{"older than two", []Op{ack("a", 3, 10*ms), ack("b", 2, 20*ms), ack("c", 1, 30*ms)}, 2},
	} {
		if got := DualPrimaryAcks(Acks(tt.acks)); len(got) != tt.want {
			t.Errorf("%s: %d, want %d: %+v", tt.name, len(got), tt.want, got)
		}
	}
}

func TestFailoversAndTheirFaults(t *testing.T) {
	acks := []Op{ack("a", 1, 1*sec), ack("b", 2, 1300*ms), ack("c", 2, 5*sec), ack("d", 4, 5400*ms), ack("e", 4, 6*sec),
		ack("f", 5, 9*sec)}
	faults := []Fault{
		{Name: "kill", Step: 1, Interval: Interval{1100 * ms, 3 * sec}},
		{Name: "pause", Step: 2, Interval: Interval{From: 8 * sec}}, // the cluster did not recover
	}
	var got []string
	for _, f := range Judge(History{Ops: acks, Faults: faults}, sec).Failovers {
		got = append(got, fmt.Sprintf("%s %d: epoch %d, %v ms", f.Fault, f.Step, f.Epoch, f.FailoverMS))
	}
	want := []string{"kill 1: epoch 2, 300 ms", "none 0: epoch 4, 400 ms", "pause 2: epoch 5, 3000 ms"}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}
