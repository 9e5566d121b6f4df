package localcluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// OpKind is the kind of a request.
type OpKind uint8

// The kinds of requests.
const (
	OpGet     OpKind = iota // Seen is the value found; "" if there is none
	OpPut                   // Value replaces whatever is there
	OpCompare               // Value replaces Old, or nothing happens
)

func (k OpKind) String() string { return [...]string{"get", "put", "compare"}[k] }

// MarshalText implements encoding.TextMarshaler.
func (k OpKind) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// Outcome is the outcome of a request as far as its client knows.
type Outcome uint8

// The outcomes.
const (
	Unknown Outcome = iota // it may have been done, or may still be
	OK                     // it was done
	Refused                // it was certainly not done
	Differs                // a compare found another value than Old
)

func (o Outcome) String() string { return [...]string{"unknown", "ok", "refused", "differs"}[o] }

// MarshalText implements encoding.TextMarshaler.
func (o Outcome) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// Op is one request as its client saw it. No two requests write the same value.
// Times count from the start of the load.
type Op struct {
	Client  int             `json:"client"`
	Node    protocol.NodeID `json:"node"` // that was asked
	Key     string          `json:"key"`
	Kind    OpKind          `json:"kind"`
	Old     string          `json:"old,omitempty"`
	Value   string          `json:"value,omitempty"`
	Seen    string          `json:"seen,omitempty"`
	Epoch   protocol.Epoch  `json:"epoch,omitempty"` // only the database has epochs and LSNs
	LSN     protocol.LSN    `json:"lsn,omitempty"`
	Rev     uint64          `json:"rev,omitempty"` // only /v1/kv: the revision of Seen or Value
	Outcome Outcome         `json:"outcome"`
	Code    string          `json:"code,omitempty"` // why the request was refused, or why its outcome is unknown
	Start   time.Duration   `json:"start_ns"`
	End     time.Duration   `json:"end_ns"`
}

func (o Op) String() string {
	return fmt.Sprintf("[%v %v] client %d node %d %s %s old=%q value=%q seen=%q rev=%d epoch=%d lsn=%d %s",
		o.Start, o.End, o.Client, o.Node, o.Kind, o.Key, o.Old, o.Value, o.Seen, o.Rev, o.Epoch, o.LSN, o.Outcome)
}

// isAck reports whether a primary of the database acknowledged o as a write.
func (o Op) isAck() bool { return o.Outcome == OK && o.Kind != OpGet && o.Epoch > 0 }

// held returns the value of the key right after o took effect.
func (o Op) held() string {
	if o.Kind == OpGet {
		return o.Seen
	}
	return o.Value
}

// Acks returns the writes that a primary of the database acknowledged, in the
// order of their acknowledgements.
func Acks(ops []Op) []Op {
	var acks []Op
	for _, o := range ops {
		if o.isAck() {
			acks = append(acks, o)
		}
	}
	slices.SortStableFunc(acks, func(a, b Op) int { return cmp.Compare(a.End, b.End) })
	return acks
}

// Interruption returns how long writes were interrupted when the primary of epoch old was
// replaced: from the last acknowledgement of old, or of an epoch before it, to the first
// of a later one. ok is false if one of the two is missing. An answer that a primary sent
// just before it was killed can arrive after the kill; it counts for its epoch.
func Interruption(acks []Op, old protocol.Epoch) (gap time.Duration, first Op, ok bool) {
	var last Op
	var haveLast, haveFirst bool
	for _, a := range acks {
		switch {
		case a.Epoch <= old && (!haveLast || a.End > last.End):
			last, haveLast = a, true
		case a.Epoch > old && (!haveFirst || a.End < first.End):
			first, haveFirst = a, true
		}
	}
	return first.End - last.End, first, haveLast && haveFirst
}

// Latency returns the q-quantile (0 to 1) of the duration of requests; 0 if there are
// none.
func Latency(ops []Op, q float64) time.Duration {
	if len(ops) == 0 {
		return 0
	}
	took := make([]time.Duration, len(ops))
	for i, o := range ops {
		took[i] = o.End - o.Start
	}
	slices.Sort(took)
	return took[int(q*float64(len(took)-1))]
}

// Interval is a period of time.
type Interval struct{ From, To time.Duration }

// Length returns the length of the interval.
func (i Interval) Length() time.Duration { return i.To - i.From }

// Overlap returns how much of the interval is covered by others, which do not overlap each other.
func (i Interval) Overlap(others []Interval) (sum time.Duration) {
	for _, o := range others {
		sum += max(0, min(i.To, o.To)-max(i.From, o.From))
	}
	return sum
}

// LongestGap returns the longest part of one of the intervals in which no write was
// acknowledged. acks are in the order of Acks, the intervals in theirs.
func LongestGap(acks []Op, during ...Interval) Interval {
	var longest Interval
	eachGap(acks, during, func(gap Interval) {
		if gap.Length() > longest.Length() {
			longest = gap
		}
	})
	return longest
}

// eachGap calls note with each part of the intervals in which no write was acknowledged.
func eachGap(acks []Op, during []Interval, note func(Interval)) {
	i := 0
	for _, d := range during {
		last := d.From
		for ; i < len(acks) && acks[i].End < d.From; i++ {
		}
		for ; i < len(acks) && acks[i].End <= d.To; i++ {
			note(Interval{last, acks[i].End})
			last = acks[i].End
		}
		note(Interval{last, d.To})
	}
}
