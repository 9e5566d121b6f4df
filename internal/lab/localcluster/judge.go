package localcluster

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxWithoutPrimary is the longest permitted time without an acknowledged write while a
// quorum of nodes can work, unless History.MaxGap is set.
const MaxWithoutPrimary = 5 * time.Second

// excusedGaps bounds the time that History.WithoutData excuses in one gap, in multiples of the longest permitted gap.
const excusedGaps = 2

// NoFault is the name of the fault for a failover without a known cause.
const NoFault = "none"

// History is the input of Judge: the requests, faults and final data of a run.
type History struct {
	Ops []Op
	// Data is the final content of the database, and KV that of /v1/kv for the keys that
	// were written once. nil means unknown; then it is not checked.
	Data, KV map[string]string
	Faults   []Fault
	// Usable are the times during which a quorum of nodes could work.
	Usable []Interval
	// WithoutData are the times in which no such quorum could have the data. They are
	// subtracted from a gap and do not end it, so the waits before and after add up.
	WithoutData []Interval
	// MaxGap replaces MaxWithoutPrimary if it is not 0, for nodes on a slow machine.
	MaxGap time.Duration
}

// Fault is a fault that was injected into the cluster.
type Fault struct {
	Name string
	Step int // its number in the run
	// Interval lasts until the cluster was whole again. To is 0 if it never was.
	Interval
}

// Finding is the result of Judge.
type Finding struct {
	Acked      int  // acknowledged writes, including those to /v1/kv
	Acks       []Op // see Acks
	Lost       []Op // acknowledged writes that are missing at the end
	Dual       []Op // see DualPrimaryAcks
	Stale      []Op // see StaleReads
	Linearity  Linearity
	LongestGap Interval      // the gap with the longest Outage
	Outage     time.Duration // its length, less the time without data
	MaxGap     time.Duration // the longest permitted Outage
	// WithoutData is the longest time that was subtracted from any gap.
	WithoutData time.Duration
	Epochs      []EpochSpan
	Failovers   []Failover
}

// Judge examines the history of a run. limit bounds the check of each key for
// linearizability.
func Judge(h History, limit time.Duration) Finding {
	f := Finding{Acks: Acks(h.Ops), Stale: StaleReads(h.Ops), MaxGap: cmp.Or(h.MaxGap, MaxWithoutPrimary)}
	var shared []Op
	for _, o := range h.Ops {
		if !writtenOnce(o.Key) {
			shared = append(shared, o)
		}
		if o.Outcome == OK && o.Kind != OpGet {
			f.Acked++
		}
	}
	f.Lost = LostWrites(h.Ops, h.Data, h.KV)
	f.Dual = DualPrimaryAcks(f.Acks)
	f.Linearity = CheckLinearizable(shared, limit)
	eachGap(f.Acks, h.Usable, func(gap Interval) {
		excused := gap.Overlap(h.WithoutData)
		if outage := gap.Length() - excused; outage > f.Outage {
			f.LongestGap, f.Outage = gap, outage
		}
		f.WithoutData = max(f.WithoutData, excused)
	})
	f.Epochs = epochSpans(f.Acks)
	f.Failovers = failovers(f.Epochs, h.Faults)
	return f
}

// Violations describes everything in the finding that must not happen, one line
// each. It returns nothing if the cluster kept its promises.
func (f Finding) Violations() []string {
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if n := len(f.Lost); n > 0 {
		add("%d acknowledged writes are lost, the first: %s", n, f.Lost[0])
	}
	if n := len(f.Dual); n > 0 {
		add("%d writes were acknowledged by an older epoch after a newer one, the first: %s", n, f.Dual[0])
	}
	if n := len(f.Stale); n > 0 {
		add("%d reads returned an old value, the first: %s", n, f.Stale[0])
	}
	if n := len(f.Linearity.Illegal); n > 0 {
		add("%d of %d keys are not linearizable: %v", n, f.Linearity.Keys, f.Linearity.Reason)
	}
	if n := len(f.Linearity.Unproven); n > 0 {
		add("%d of %d keys could not be checked in time, the first: %s", n, f.Linearity.Keys, f.Linearity.Unproven[0])
	}
	if f.Outage > f.MaxGap {
		add("no write was acknowledged for %v from %v on, although a quorum was connected: at most %v is allowed",
			f.Outage.Round(time.Millisecond), f.LongestGap.From.Round(time.Millisecond), f.MaxGap)
	}
	if f.WithoutData > excusedGaps*f.MaxGap {
		add("no write was acknowledged for %v in which the quorum needed a rewind: at most %v is allowed",
			f.WithoutData.Round(time.Millisecond), excusedGaps*f.MaxGap)
	}
	if f.Acked == 0 {
		add("no write was acknowledged, so nothing is proven")
	}
	return out
}

// LostWrites returns the acknowledged writes to keys that were written once which are
// missing at the end, or have another value: in data for the database, in kv for /v1/kv.
// A nil map means that the data is unknown, and yields no lost writes.
func LostWrites(ops []Op, data, kv map[string]string) []Op {
	var lost []Op
	for _, o := range ops {
		held := data
		if o.Epoch == 0 {
			held = kv
		}
		if o.Outcome != OK || o.Kind == OpGet || !writtenOnce(o.Key) || held == nil {
			continue
		}
		if value, ok := held[o.Key]; !ok || value != o.Value {
			lost = append(lost, o)
		}
	}
	return lost
}

// DualPrimaryAcks returns the acknowledgements by an older epoch after the first by a
// newer one. The arrival of the acknowledgement decides, not the start of the write: a
// primary that was replaced while it was stopped must not answer earlier requests. acks
// are in the order of Acks.
func DualPrimaryAcks(acks []Op) []Op {
	var dual []Op
	var newest protocol.Epoch // among those acknowledged strictly earlier
	for i := 0; i < len(acks); {
		j := i
		for ; j < len(acks) && acks[j].End == acks[i].End; j++ {
			if acks[j].Epoch < newest {
				dual = append(dual, acks[j])
			}
		}
		for ; i < j; i++ {
			newest = max(newest, acks[i].Epoch)
		}
	}
	return dual
}

// version orders the values that a key has had; 0 means no value. ok is false if o has no
// version.
func (o Op) version() (v uint64, ok bool) {
	v = max(uint64(o.LSN), o.Rev)
	return v, o.Outcome == OK && (v > 0 || o.Kind == OpGet && o.Seen == "")
}

// StaleReads returns the reads that returned an older value than a request to the
// same key that had ended before the read began. CheckLinearizable finds these
// too, but it cannot tell how many there are.
func StaleReads(ops []Op) []Op {
	done := map[string][]Op{} // by key, in the order of End
	for _, o := range ops {
		if _, ok := o.version(); ok {
			done[o.Key] = append(done[o.Key], o)
		}
	}
	var stale []Op
	for _, key := range slices.Sorted(maps.Keys(done)) {
		ofKey := done[key]
		slices.SortStableFunc(ofKey, func(a, b Op) int { return cmp.Compare(a.End, b.End) })
		newest := make([]uint64, len(ofKey)+1) // newest[i]: among the first i
		for i, o := range ofKey {
			v, _ := o.version()
			newest[i+1] = max(newest[i], v)
		}
		for _, o := range ofKey {
			before := sort.Search(len(ofKey), func(i int) bool { return ofKey[i].End >= o.Start })
			if v, _ := o.version(); o.Kind == OpGet && v < newest[before] {
				stale = append(stale, o)
			}
		}
	}
	return stale
}

// EpochSpan is the time of one epoch as the clients saw it.
type EpochSpan struct {
	Epoch       protocol.Epoch
	Node        protocol.NodeID // its primary
	First, Last time.Duration   // of its acknowledgements
	Acks        int
}

// epochSpans summarises acknowledgements by epoch, in the order of epochs.
func epochSpans(acks []Op) []EpochSpan {
	byEpoch := map[protocol.Epoch]*EpochSpan{}
	for _, a := range acks {
		s := byEpoch[a.Epoch]
		if s == nil {
			s = &EpochSpan{Epoch: a.Epoch, Node: a.Node, First: a.End}
			byEpoch[a.Epoch] = s
		}
		s.Last = a.End
		s.Acks++
	}
	var spans []EpochSpan
	for _, epoch := range slices.Sorted(maps.Keys(byEpoch)) {
		spans = append(spans, *byEpoch[epoch])
	}
	return spans
}

// Failover is one change of the primary.
type Failover struct {
	Fault      string          `json:"fault"`       // name of the fault at that time; "none" if there was none
	FailoverMS float64         `json:"failover_ms"` // without an acknowledged write
	Step       int             `json:"step,omitempty"`
	OldPrimary protocol.NodeID `json:"old_primary"`
	NewPrimary protocol.NodeID `json:"new_primary"`
	Epoch      protocol.Epoch  `json:"epoch"` // the new one
	AtMS       float64         `json:"at_ms"` // of its first acknowledgement
}

// failovers lists the changes to another epoch, with the time from the last
// acknowledgement before to the first after, and the fault that was under way.
func failovers(epochs []EpochSpan, faults []Fault) []Failover {
	var out []Failover
	var last time.Duration
	for i, e := range epochs {
		if i > 0 {
			f := Failover{Fault: NoFault, FailoverMS: Milliseconds(e.First - last), OldPrimary: epochs[i-1].Node,
				NewPrimary: e.Node, Epoch: e.Epoch, AtMS: Milliseconds(e.First)}
			for _, fault := range faults {
				if e.First >= fault.From && (fault.To == 0 || last <= fault.To) {
					f.Fault, f.Step = fault.Name, fault.Step
				}
			}
			out = append(out, f)
		}
		last = max(last, e.Last)
	}
	return out
}

// Milliseconds returns d in milliseconds with one decimal, for JSON.
func Milliseconds(d time.Duration) float64 {
	return math.Round(float64(d)/float64(100*time.Microsecond)) / 10
}

// Verdict sums up a run: the part that is the same for `demo --json` and
// `torture --json`.
type Verdict struct {
	OK              bool       `json:"ok"`
	Reason          string     `json:"reason,omitempty"` // why OK is false
	Nodes           int        `json:"nodes"`
	Layout          string     `json:"layout,omitempty"`
	Failovers       []Failover `json:"failovers"`
	AckedWrites     int        `json:"acked_writes"`
	LostWrites      int        `json:"lost_writes"`       // acknowledged, and missing at the end
	DualPrimaryAcks int        `json:"dual_primary_acks"` // by an older epoch after a newer one
	UnknownWrites   int        `json:"unknown_writes"`    // may or may not have been done
	WriteP50MS      float64    `json:"write_p50_ms"`
	WriteP99MS      float64    `json:"write_p99_ms"`
	DurationMS      float64    `json:"duration_ms"`
	Version         string     `json:"version"`
	Dir             string     `json:"dir,omitempty"`   // where data and logs are kept
	Notes           []string   `json:"notes,omitempty"` // deviations from the plan that are not violations
}

// Sum fills in the results of Judge.
func (v *Verdict) Sum(f Finding) {
	v.AckedWrites, v.LostWrites, v.DualPrimaryAcks = f.Acked, len(f.Lost), len(f.Dual)
	v.WriteP50MS, v.WriteP99MS = Milliseconds(Latency(f.Acks, 0.50)), Milliseconds(Latency(f.Acks, 0.99))
	v.Failovers = append([]Failover{}, f.Failovers...) // never null in JSON
}
