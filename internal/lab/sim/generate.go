package sim

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
)

// Mix configures Generate.
type Mix struct {
	Nodes   int
	Faults  int
	Pace    time.Duration // mean time between two faults
	Drift   int           // largest error of the clocks, in ‰
	Members bool          // nodes lose their vote and regain it
	Ailing  bool          // databases fail, recover for long, hang, or restart
	Witness bool          // the last node has no data
	Replog  bool          // the databases are the real internal/replog
	Far     bool          // the nodes have a layout, whose links change; see spread
	Only    []string      // kinds of faults; nil: all
	// Permanent has the kinds of faults that may last forever, and "absence"; see drawPermanent. With nil there is
	// no liveness phase.
	Permanent []string
}

// DriftAllowed is the largest clock error that a lease tolerates, in parts per thousand,
// rounded down.
const DriftAllowed = 10*fencing.DriftPercent - 1

// weights is how often each kind of fault is drawn.
var weights = []struct {
	kind string
	n    int
}{
	{"crash", 24}, {"stop", 6}, {"pause", 16}, {"isolate", 12}, {"cut", 10}, {"cutone", 8}, {"split", 4},
	{"slow", 4}, {"stick", 5}, {"rough", 4}, {"switch", 12}, {"rogue", 3}, {"ambush", 5}, {"fade", 4},
	{"retime", 4}, {"timing", 4}, {"halfway", 4},
}

// memberWeights is the same for changes of the voters, which Mix.Members enables.
var memberWeights = []struct {
	kind string
	n    int
}{{"demote", 4}, {"remove", 4}, {"wipe", 4}, {"swap", 4}, {"replica", 2}, {"drain", 4}}

// ailingWeights is the same for the databases, which Mix.Ailing enables.
var ailingWeights = []struct {
	kind string
	n    int
}{{"ail", 40}}

// Generate returns a random script for a seed.
func Generate(seed uint64, mix Mix) Script {
	rng := rand.New(rand.NewPCG(seed, 1))
	s := Script{Nodes: mix.Nodes, Seed: seed, Snapshots: rng.IntN(3) == 0, Limited: rng.IntN(3) == 0, Witness: mix.Witness,
		Replog: mix.Replog}
	if mix.Drift > 0 {
		for range mix.Nodes {
			rate := exactRate
			switch rng.IntN(3) {
			case 0:
				rate += mix.Drift
			case 1:
				rate -= mix.Drift
			}
			s.Rates = append(s.Rates, rate)
		}
	}
	allowed, all := weights[:0:0], weights
	if mix.Members {
		all = slices.Concat(weights, memberWeights)
	}
	if mix.Ailing {
		all = slices.Concat(all, ailingWeights)
	}
	sum := 0
	for _, w := range all {
		for _, kind := range mix.Only {
			if kind == w.kind {
				allowed = append(allowed, w)
			}
		}
		if mix.Only == nil {
			allowed = append(allowed, w)
		}
	}
	for _, w := range allowed {
		sum += w.n
	}
	at := 500 * time.Millisecond
	for range mix.Faults {
		at += time.Duration(rng.Int64N(int64(2 * mix.Pace))).Round(time.Millisecond)
		n := rng.IntN(sum)
		for _, w := range allowed {
			if n -= w.n; n < 0 {
				s.Faults = append(s.Faults, draw(rng, w.kind, at, mix)...)
				break
			}
		}
	}
	if mix.Permanent != nil {
		s.Faults = append(s.Faults, drawPermanent(rng, at, mix)...)
		s.Joining = true
	}
	if mix.Far {
		s.spread(rng, at, mix)
	}
	slices.SortStableFunc(s.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return s
}

// spread gives a script a named or a drawn layout, and adds changes of the links to the faults, which go on until end.
//
// The timeout is the default, or two to eight round trips. Only safety is judged, because a lease is most at risk when
// it barely suffices. The script is slowed down, so that its faults still last about as long as a lease.
func (s *Script) spread(rng *rand.Rand, end time.Duration, mix Mix) {
	s.Layout, s.Safety = drawLayout(s.Seed).Name, true
	if names := layout.Names(); rng.IntN(2) == 0 {
		s.Layout = names[rng.IntN(len(names))]
	}
	roundTrip := s.layout().RoundTrip()
	if timeout := roundTrip * time.Duration(2+rng.IntN(7)); rng.IntN(4) > 0 && timeout > settings.CheckTimeout {
		s.Timeout = timeout.Round(time.Millisecond)
	}
	ms := func(below time.Duration) time.Duration {
		return time.Duration(rng.Int64N(int64(below) + 1)).Round(time.Millisecond)
	}
	for range 1 + mix.Faults/5 {
		f := Fault{At: ms(end), Kind: linkKinds[rng.IntN(len(linkKinds))]}
		if strings.HasPrefix(kinds[f.Kind].args, "ww") {
			f.A, f.B = Primary, Who(strconv.Itoa(1+rng.IntN(mix.Nodes)))
		}
		switch f.Kind {
		case "far", "link":
			f.D = ms(300 * time.Millisecond)
		case "lossy":
			f.N = 1 + rng.IntN(200)
		case "narrow":
			f.N, f.M = 64+rng.IntN(2000), rng.IntN(1000)
		case "redraw":
			f.N = rng.IntN(1 << 20)
		}
		*f.length() = ms(5 * time.Second)
		s.Faults = append(s.Faults, f)
	}
	slower := max(1, (s.Timeout+5*roundTrip)/(2*settings.CheckTimeout))
	for i := range s.Faults {
		f := &s.Faults[i]
		if f.At *= slower; !f.permanent() {
			*f.length() *= slower
		}
	}
}

// drawPermanent returns the faults that last forever. They begin among the other faults, which go on until end, or
// soon afterwards. A run leaves out those that would spare no majority.
//
// An absence is a combination: a follower is away while two voters are added, and then two other founders are lost.
func drawPermanent(rng *rand.Rand, end time.Duration, mix Mix) (faults []Fault) {
	for range 1 + rng.IntN(mix.Nodes/2+1) {
		kind := mix.Permanent[rng.IntN(len(mix.Permanent))]
		if kind == "absence" {
			return drawAbsence(rng, end+5*time.Second, mix)
		}
		at := end/2 + time.Duration(rng.Int64N(int64(end/2+5*time.Second))).Round(time.Millisecond)
		f := drawOne(rng, kind, at, mix)
		*f.length() = Forever
		faults = append(faults, f)
	}
	return faults
}

func drawAbsence(rng *rand.Rand, at time.Duration, mix Mix) []Fault {
	const away = 8 * time.Second
	ids := rng.Perm(mix.Nodes)
	leave := func(i int, at, d time.Duration) Fault {
		return Fault{At: at, Kind: []string{"crash", "isolate", "pause"}[rng.IntN(3)], A: Who(strconv.Itoa(1 + ids[i])), D: d}
	}
	added, lost := at+3*time.Second, at+away-time.Duration(rng.IntN(4000))*time.Millisecond
	return []Fault{leave(0, at, away), {At: added, Kind: "grow"}, {At: added, Kind: "grow"},
		leave(1, lost, Forever), leave(2, lost, Forever)}
}

// draw returns the faults of a kind. Some kinds are combinations at moments that would be
// rare by chance:
//
//	ambush  one follower has lost the primary and stands for election; the other one is cut off too, and forgets
//	        the leader in a restart: so a node is elected while the lease of the primary still runs
//	halfway a follower returns after some seconds, and needs a snapshot if there are any; then the primary stops
//	        for longer than DefaultBound
//	fade    answers become slow, and then stop
func draw(rng *rand.Rand, kind string, at time.Duration, mix Mix) []Fault {
	ms := func(from, below int) time.Duration {
		return time.Duration(from+rng.IntN(below-from)) * time.Millisecond
	}
	switch kind {
	case "ambush":
		then := at + ms(300, 1200)
		return []Fault{{At: at, Kind: "cut", A: Primary, B: Follower, D: 2 * time.Second},
			{At: then, Kind: "cut", A: Primary, B: Other, D: time.Second},
			{At: then, Kind: "crash", A: Other, D: ms(0, 30)}}
	case "halfway":
		away := ms(5000, 8000)
		return []Fault{{At: at, Kind: "crash", A: Follower, D: away},
			{At: at + away + ms(0, 1500), Kind: "pause", A: Primary, D: DefaultBound + ms(0, 4000)}}
	case "fade":
		stretch := ms(300, 900)
		return []Fault{{At: at, Kind: "rough", D: ms(100, 400), E: stretch},
			{At: at + stretch, Kind: "isolate", A: Primary, D: ms(300, 1000)}}
	}
	return []Fault{drawOne(rng, kind, at, mix)}
}

// drawOne returns one random fault of a kind.
func drawOne(rng *rand.Rand, kind string, at time.Duration, mix Mix) Fault {
	node := func() Who { return Who(strconv.Itoa(1 + rng.IntN(mix.Nodes))) }
	// Half of the faults affect the primary.
	someone := func() Who {
		if rng.IntN(2) == 0 {
			return Primary
		}
		return node()
	}
	// Most durations are around that of the lease. A few are much shorter or longer.
	lasting := func() time.Duration {
		ms := 1 + rng.IntN(700)
		switch rng.IntN(6) {
		case 0:
			ms = rng.IntN(20)
		case 1:
			ms = 700 + rng.IntN(4000)
		}
		return time.Duration(ms) * time.Millisecond
	}
	f := Fault{At: at, Kind: kind, A: someone(), D: lasting()}
	switch kind {
	case "cut", "cutone", "split":
		for f.B = node(); f.B == f.A; {
			f.B = node()
		}
		if rng.IntN(2) == 0 {
			f.A, f.B = f.B, f.A
		}
		f.D += time.Duration(rng.IntN(1000)) * time.Millisecond
	case "slow":
		f.D, f.E = time.Duration(1+rng.IntN(60))*time.Millisecond, f.D+time.Second
	case "deaf", "mute":
		f.N = rng.IntN(int(services))
	case "full":
		f.N = rng.IntN(3)
	case "lag":
		f.D, f.E = time.Duration(1+rng.IntN(400))*time.Millisecond, f.D+time.Second
	case "backlog":
		f.D, f.E = time.Duration(1+rng.IntN(120))*time.Second, f.D+time.Second
	case "stick":
		f.D += time.Duration(rng.IntN(3000)) * time.Millisecond
	case "rough":
		f.A, f.N, f.M, f.D, f.E = "", rng.IntN(60), rng.IntN(100), time.Duration(1+rng.IntN(120))*time.Millisecond,
			f.D+time.Second
	case "switch":
		f.A, f.D = [...]Who{Best, node()}[rng.IntN(2)], 0
	case "ail":
		f.N, f.D = rng.IntN(len(ailments)), f.D+time.Duration(rng.Int64N(int64(2*DefaultBound)))
	case "retime":
		f.N, f.D = 100+rng.IntN(900), f.D+time.Duration(rng.IntN(4000))*time.Millisecond
	case "timing":
		f.A, f.N, f.D = "", 100+rng.IntN(900), f.D+time.Duration(rng.IntN(4000))*time.Millisecond
	case "rogue":
		f.A, f.B, f.D = node(), node(), 0
	}
	return f
}
