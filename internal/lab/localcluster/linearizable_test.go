package localcluster

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// A write of unknown outcome may have taken effect or not, but not before it was sent.
func TestUnknownWritesMayOrMayNotBeThere(t *testing.T) {
	unknown := Op{Key: "shared/kv-0", Kind: OpPut, Value: "x", Outcome: Unknown, Start: 4 * sec, End: 5 * sec}
	read := func(seen string, at time.Duration) Op {
		return Op{Key: "shared/kv-0", Kind: OpGet, Seen: seen, Outcome: OK, Start: at, End: at + ms}
	}
	for _, tt := range []struct {
		name string
		ops  []Op
		ok   bool
	}{
		{"never seen", []Op{unknown, read("b", 8*sec)}, true},
		{"seen late", []Op{unknown, read("b", 8*sec), read("x", 9*sec)}, true},
		{"seen before it was sent", []Op{unknown, read("x", 3500*ms)}, false},
		{"seen and gone again", []Op{unknown, read("x", 8*sec), read("b", 9*sec)}, false},
		{"noticed by a compare only", []Op{unknown,
			{Key: "shared/kv-0", Kind: OpCompare, Old: "b", Value: "c", Outcome: Differs, Start: 8 * sec, End: 9 * sec}}, true},
		{"too young to be noticed", []Op{unknown,
			{Key: "shared/kv-0", Kind: OpCompare, Old: "b", Value: "c", Outcome: Differs, Start: 3100 * ms, End: 3200 * ms}},
			false},
		{"a compare that may have won", []Op{{Key: "shared/kv-0", Kind: OpCompare, Old: "b", Value: "c", Outcome: Unknown,
			Start: 8 * sec, End: 9 * sec}, read("c", 9500*ms)}, true},
		{"a compare that cannot have won", []Op{{Key: "shared/kv-0", Kind: OpCompare, Old: "a", Value: "c",
			Outcome: Unknown, Start: 8 * sec, End: 9 * sec}, read("c", 9500*ms)}, false},
		{"refused, and there", []Op{{Key: "shared/kv-0", Kind: OpPut, Value: "x", Outcome: Refused, Start: 4 * sec,
			End: 5 * sec}, read("x", 8*sec)}, false},
	} {
		l := CheckLinearizable(append(sharedOps()[:4], tt.ops...), 10*sec)
		if l.OK() != tt.ok || len(l.Unproven) > 0 {
			t.Errorf("%s: %+v, want ok %v", tt.name, l, tt.ok)
		}
	}
}

// The requests to a real register are linearizable, even if they overlap and answers are
// lost. They are not if one answer is changed.
func TestLinearizableAgainstARegister(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 7))
	for round := range 60 {
		value, now := "", time.Duration(0)
		var ops []Op
		var firstSeen []int // the first reads of values that are never written again
		for i := range 80 {
			now += time.Duration(1+random.IntN(5)) * ms
			o := Op{Client: i % 4, Key: "k", Value: fmt.Sprint(i), Outcome: OK, Start: now - time.Duration(random.IntN(8))*ms,
				End: now + time.Duration(random.IntN(8))*ms}
			switch random.IntN(4) {
			case 0:
				o.Kind, value = OpPut, o.Value
			case 1:
				o.Kind = OpCompare
				if o.Old = value; random.IntN(3) == 0 {
					o.Old, o.Outcome = "none", Differs
				} else {
					value = o.Value
				}
			default:
				o.Kind, o.Seen, o.Value = OpGet, value, ""
				firstSeen = append(firstSeen, i)
			}
			if o.Outcome == OK && random.IntN(10) == 0 {
				o.Outcome = Unknown
			}
			ops = append(ops, o)
		}
		if l := CheckLinearizable(ops, 10*sec); !l.OK() {
			t.Fatalf("round %d: %+v", round, l)
		}
		for _, i := range firstSeen { // a read of a value that was never written
			if ops[i].Outcome == OK {
				ops[i].Seen = "never"
				break
			}
		}
		if l := CheckLinearizable(ops, 10*sec); len(l.Illegal) != 1 || l.Reason == nil {
			t.Fatalf("round %d: a read of a value that was never written is reported as linearizable: %+v", round, l)
		}
	}
}

// A check that does not end in time proves nothing.
func TestUnprovenIsNotLinearizable(t *testing.T) {
	var ops []Op
	for i := range 40 { // forty concurrent writes, and a read that no order explains
		ops = append(ops, Op{Client: i, Key: "k", Kind: OpPut, Value: fmt.Sprint(i), Outcome: OK, End: sec})
	}
	for i := range 40 {
		ops = append(ops, Op{Client: i, Key: "k", Kind: OpGet, Seen: fmt.Sprint(i), Outcome: OK, End: sec})
	}
	ops = append(ops, Op{Key: "k", Kind: OpGet, Seen: "never", Outcome: OK, Start: 2 * sec, End: 3 * sec})
	l := CheckLinearizable(ops, 100*ms)
	if l.OK() {
		t.Errorf("%+v", l)
	}
	f := Finding{Linearity: l, Acked: 1}
	if len(f.Violations()) != 1 {
		t.Errorf("violations %q", f.Violations())
	}
}
