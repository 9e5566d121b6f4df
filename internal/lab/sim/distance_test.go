package sim

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	farSeeds = flag.Int("sim.far", max(fewer(6), 2), "how many seeds TestSafetyAtDistance runs, from -sim.seed on")
	demanded = flag.Bool("sim.distance", false, "run the checks of how a cluster serves at distance, TestDistance...")
	drawn    = flag.Int("sim.drawn", 8, "how many drawn layouts TestDistanceLayouts runs, from -sim.seed on")
	pinned   = flag.Bool("sim.pinned", false, "those checks set a timeout that suits the layout")
)

// farScript returns the script of TestSafetyAtDistance for a seed.
func farScript(seed uint64) Script {
	mix := mixes[seed%uint64(len(mixes))]
	mix.Faults, mix.Far, mix.Replog, mix.Members = mix.Faults/3, true, seed%2 == 0, *members
	s := Generate(seed, mix)
	s.Early = seed%4 == 0
	return s
}

// No distance and no timeout costs safety, and the cluster recovers when the distance ends.
//
//test:long
func TestSafetyAtDistance(t *testing.T) {
	var failovers, commits, failed int
	for i := range uint64(*farSeeds) {
		s := farScript(*firstSeed + i)
		r := Run(t, s, Options{})
		promotions := len(r.Service.promotions(0, s.healed()))
		t.Logf("seed %d: %d promotions in layout %s", s.Seed, promotions, s.Layout)
		failovers += max(promotions-1, 0)
		commits += len(during(r.Service.Commits, 0, s.healed(), func(at time.Duration) time.Duration { return at }))
		if len(r.Violations) > 0 {
			report(t, r, Options{})
			if failed++; failed == 3 {
				t.FailNow()
			}
		}
	}
	t.Logf("%d seeds: %d failovers and %d commits of the probe at distance", *farSeeds, failovers, commits)
	if failovers == 0 || commits == 0 {
		t.Error("nothing has happened at distance, so the test shows nothing")
	}
}

// The scripts of TestSafetyAtDistance reveal a broken rule while the distance lasts.
func TestSafetyAtDistanceFindsALostWrite(t *testing.T) {
	withoutRaceDetector(t)
	for seed := range uint64(20) {
		r := Run(t, farScript(seed), Options{broken: defects{ackTooSmall: true}})
		if r.violation("I3") != "" && r.Virtual < r.Script.healed() {
			return
		}
	}
	t.Error("no seed reveals a write quorum that is too small")
}

// What a cluster must achieve at distance.
const (
	// warmUp is the time in which a cluster may adapt to its links, and steady for how long it must then serve.
	warmUp, steady = time.Minute, 5 * time.Minute
	// Writes resume after a kill within the timeout, resumeTrips round trips and resumeSlack. On busy machines they
	// resume within resumeBusy.
	resumeTrips, resumeSlack, resumeBusy = 20, time.Second, 10 * time.Second
	// Of twenty kills, maxSecondElections may need a second election. The median takes the timeout and medianTrips.
	maxSecondElections, medianTrips = 2, 15
	// switchoverTrips bounds the gap in a switchover.
	switchoverTrips = 20
	// maxTimeoutChanges bounds the changes in a day. Five doublings lead from the shortest timeout to the longest.
	maxTimeoutChanges = 10
	// downFor is how long a killed node stays away, and killEvery the time between two kills.
	downFor, killEvery = 20 * time.Second, 40 * time.Second
)

func needsDistance(t *testing.T) {
	t.Helper()
	if !*demanded {
		t.Skip("-sim.distance is not set; make sim-distance sets it")
	}
}

// runText runs a script, and fails the test if it violates an invariant.
func runText(t *testing.T, text string, o Options) *Result {
	t.Helper()
	s, err := ParseScript(text)
	if err != nil {
		t.Fatal(err)
	}
	r := Run(t, s, o)
	if len(r.Violations) > 0 {
		t.Errorf("%s\n%s", strings.Join(r.Violations, "\n"), r.Command)
	}
	return r
}

// demand runs a script with the model database and with internal/replog. judge returns what a run has missed.
// The ledger checks only safety, because the judge has the stricter bounds.
func demand(t *testing.T, name string, timeout time.Duration, faults string,
	judge func(*testing.T, *Service) []string) {
	for _, database := range []string{"model", "replog"} {
		t.Run(database, func(t *testing.T) {
			head := fmt.Sprintf("nodes=3 seed=%d layout=%s safety", *firstSeed, name)
			if database == "replog" {
				head += " replog"
			}
			if *pinned {
				head += " timeout=" + timeout.String()
			}
			r := runText(t, head+faults, Options{Limit: time.Hour})
			if missed := judge(t, &r.Service); len(missed) > 0 {
				t.Errorf("%s\n%s", strings.Join(missed, "\n"), r.Command)
			}
		})
	}
}

// suitable returns the timeout for -sim.pinned: eight round trips with full queues and a lost packet, and four of the
// longest waits for a core.
func suitable(l layout.Layout) time.Duration {
	timeout := max(settings.CheckTimeout, 4*longWait*timeSlice*time.Duration(l.BusyPerCore))
	for _, link := range l.Between {
		roundTrip := 2*(link.Delay+link.Jitter) + link.Queue
		if link.Loss > 0 {
			roundTrip += retransmission
		}
		timeout = max(timeout, 8*roundTrip)
	}
	return min(timeout, 5*time.Second).Round(ms)
}

// loadedRoundTrip returns the longest round trip of a layout under a bulk load.
func loadedRoundTrip(l layout.Layout) (longest time.Duration) {
	for _, link := range l.Between {
		longest = max(longest, 2*(link.Delay+link.Jitter)+link.Queue)
	}
	return longest
}

// kill returns the faults that kill a node: its process, whose port then refuses connections, or its machine.
func kill(at time.Duration, who Who, machine bool) string {
	text := fmt.Sprintf("; %v crash %s %v", at, who, downFor)
	if machine {
		text = fmt.Sprintf("; %v isolate %s %v", at, who, downFor) + text
	}
	return text
}

func (s *Service) promotions(from, to time.Duration) []Reign {
	return during(s.Primaries, from, to, func(r Reign) time.Duration { return r.At })
}

// unsteady returns what has disturbed the clients between two times.
func (s *Service) unsteady(from, to time.Duration) (missed []string) {
	if changes := s.promotions(from, to); len(changes) > 0 {
		missed = append(missed, fmt.Sprintf("%d changes of the primary between %v and %v, the first at %v",
			len(changes), from, to, changes[0].At.Round(ms)))
	}
	if failed := during(s.Failures, from, to, func(f Failure) time.Duration { return f.At }); len(failed) > 0 {
		missed = append(missed, fmt.Sprintf("%d failed commits between %v and %v, the first at %v: %v; longest gap %v",
			len(failed), from, to, failed[0].At.Round(ms), failed[0].Err, s.longestGap(from, to).Round(ms)))
	}
	return missed
}

// slowKills returns the kills after which writes have not resumed in time. limit gets the timeout before the kill.
func (s *Service) slowKills(from time.Duration, want int, limit func(time.Duration) time.Duration) (missed []string) {
	kills := during(s.Downs, from, Forever, func(d Down) time.Duration { return d.At })
	if len(kills) != want {
		missed = append(missed, fmt.Sprintf("%d of %d kills have found no primary", want-len(kills), want))
	}
	for _, k := range kills {
		if gap, most := s.longestGap(k.At, k.At+downFor), limit(s.timeoutAt(k.At)); gap > most {
			missed = append(missed, fmt.Sprintf("node %d is killed at %v, node %d is primary: no commit for %v, want at "+
				"most %v %s", k.Node, k.At, s.reignAt(k.At).Node, gap.Round(ms), most.Round(ms), s.secondElection(k.At)))
		}
	}
	return missed
}

// secondElection returns why the first election after a kill has not given a primary, "" if it has.
func (s *Service) secondElection(killed time.Duration) string {
	old, next := s.reignAt(killed), s.promotions(killed, killed+downFor)
	if len(next) == 0 {
		return "(no promotion)"
	}
	var candidates []protocol.NodeID
	polls := map[protocol.NodeID]int{} // of the winner, by the node that it has asked
	for _, q := range during(s.Requests, killed, next[0].At, func(q VoteRequest) time.Duration { return q.At }) {
		switch {
		case q.Pre && q.From == next[0].Node:
			polls[q.To]++
		case !q.Pre && q.Term == uint64(old.Epoch)+1 && !slices.Contains(candidates, q.From):
			candidates = append(candidates, q.From)
		}
	}
	switch later := next[0].Epoch > old.Epoch+1; {
	case later && len(candidates) > 1:
		return "(split vote)"
	case later:
		return "(the first candidate was not promoted)"
	}
	for _, n := range polls {
		if n > 1 {
			return "(lost pre-vote)"
		}
	}
	return ""
}

// In each layout the cluster serves steadily after its first minute, and then survives the kill of any node.
func TestDistanceLayouts(t *testing.T) {
	needsDistance(t)
	layouts := layout.All()
	for i := range uint64(*drawn) {
		layouts = append(layouts, drawLayout(*firstSeed+i))
	}
	for _, l := range layouts {
		t.Run(l.Name, func(t *testing.T) {
			var faults string
			if l.Name == "lossy" { // no other replica makes up for a late one
				faults = fmt.Sprintf("; %v crash f %v", warmUp/2, warmUp/2+steady)
			}
			at := warmUp + steady
			const kills = 6
			for i := range kills {
				at += killEvery
				faults += kill(at, []Who{Primary, Follower, Other}[i%3], i >= 3)
			}
			faults += fmt.Sprintf("; 0s bulk %v", at+downFor)
			demand(t, l.Name, suitable(l), faults, func(_ *testing.T, s *Service) []string {
				return append(s.unsteady(warmUp, warmUp+steady),
					s.slowKills(warmUp+steady, kills, func(timeout time.Duration) time.Duration {
						if l.BusyPerCore > 0 {
							return resumeBusy
						}
						return timeout + resumeTrips*loadedRoundTrip(l) + resumeSlack
					})...)
			})
		})
	}
}

// continents is the round trip of the checks of elections and switchovers.
const continents = 150 * ms

// Few of twenty kills of the primary need a second election, and the typical one takes few round trips.
func TestDistanceElections(t *testing.T) {
	needsDistance(t)
	const kills = 20
	var faults string
	for i := range time.Duration(kills) {
		faults += kill(warmUp+i*killEvery, Primary, i%2 == 1)
	}
	demand(t, continents.String(), 8*continents, faults, func(t *testing.T, s *Service) (missed []string) {
		if len(s.Downs) < kills {
			return []string{fmt.Sprintf("%d of %d kills have found no primary", kills-len(s.Downs), kills)}
		}
		var seconds []string
		var trips []float64
		for _, k := range s.Downs {
			if why := s.secondElection(k.At); why != "" {
				seconds = append(seconds, fmt.Sprint(k.At, " ", why))
			}
			trips = append(trips, float64(s.longestGap(k.At, k.At+downFor)-s.timeoutAt(k.At))/float64(continents))
		}
		slices.Sort(trips)
		t.Logf("round trips after the timeout: %.0f", trips)
		if len(seconds) > maxSecondElections {
			missed = append(missed, fmt.Sprintf("%d of %d kills need a second election, want at most %d: %s",
				len(seconds), kills, maxSecondElections, strings.Join(seconds, ", ")))
		}
		if median := (trips[kills/2-1] + trips[kills/2]) / 2; median > medianTrips {
			missed = append(missed, fmt.Sprintf("the median is the timeout and %.1f round trips, want at most %d",
				median, medianTrips))
		}
		return missed
	})
}

// Each switchover moves the primacy once, and stops the writes for few round trips.
func TestDistanceSwitchovers(t *testing.T) {
	needsDistance(t)
	const switchovers = 10
	var faults string
	for i := range time.Duration(switchovers) {
		faults += fmt.Sprintf("; %v switch %s", warmUp+i*killEvery, []Who{Best, Follower, Other}[i%3])
	}
	faults += fmt.Sprintf("; 0s far 0s %v", warmUp+switchovers*killEvery) // the length of the run
	demand(t, continents.String(), 8*continents, faults, func(t *testing.T, s *Service) (missed []string) {
		var trips []float64
		for i := range time.Duration(switchovers) {
			at := warmUp + i*killEvery
			took := float64(s.longestGap(at, at+downFor)) / float64(continents)
			trips = append(trips, took)
			if next := s.promotions(at, at+downFor); len(next) != 1 || next[0].Node == s.reignAt(at).Node {
				missed = append(missed, fmt.Sprintf("the switchover from node %d at %v has the promotions %v",
					s.reignAt(at).Node, at, next))
			} else if took > switchoverTrips {
				missed = append(missed, fmt.Sprintf("the switchover at %v takes %.1f round trips, want at most %d",
					at, took, switchoverTrips))
			}
		}
		t.Logf("round trips without a commit: %.0f", trips)
		return missed
	})
}

// The round trips go from 2 to 200 ms and back. A minute after each change, the cluster serves steadily again.
func TestDistanceChanges(t *testing.T) {
	needsDistance(t)
	const phase = 3 * time.Minute
	faults := fmt.Sprintf("; %v far 198ms %v; 0s far 0s %v", phase, phase, 3*phase)
	demand(t, "2ms", 8*200*ms, faults, func(t *testing.T, s *Service) (missed []string) {
		for i := range time.Duration(3) {
			missed = append(missed, s.unsteady(i*phase+warmUp, (i+1)*phase)...)
		}
		t.Logf("longest gap %v, timeouts %v", s.longestGap(warmUp, 3*phase).Round(ms), s.Timeouts)
		return missed
	})
}

// In a day, the links change at the start of each period. Nodes have outages in its second half, when the cluster has
// had the time to adapt.
const dayPeriod = 30 * time.Minute

// outage is the time from the start of a node's outage until a minute after its end.
type outage struct{ from, to time.Duration }

// dayOfLinks returns the faults of a day, or of another length. The first period has the script's own layout.
func dayOfLinks(seed uint64, length time.Duration) (faults string, outages []outage) {
	rng := rand.New(rand.NewPCG(seed, 6))
	for begin := time.Duration(0); begin < length; begin += dayPeriod {
		if begin > 0 {
			faults += fmt.Sprintf("; %v redraw %d %v", begin, rng.IntN(1<<20), dayPeriod)
		}
		for at := begin + dayPeriod/2; at < begin+dayPeriod; at += dayPeriod / 6 {
			// Half of the outages are so short that the node may keep its role.
			lasts := time.Duration(1+rng.IntN([]int{3000, 120_000}[rng.IntN(2)])) * ms
			faults += fmt.Sprintf("; %v %s %s %v", at, []string{"crash", "stop", "isolate"}[rng.IntN(3)],
				[]Who{Primary, Follower, Other}[rng.IntN(3)], lasts)
			outages = append(outages, outage{at, at + lasts + time.Minute})
		}
	}
	return faults, outages
}

// restless returns what is wrong with the changes of the timeout in a run of at most a day.
func (s *Service) restless(outages []outage) (missed []string) {
	if changes := len(s.Timeouts) - 1; changes > maxTimeoutChanges {
		missed = append(missed, fmt.Sprintf("the timeout changes %d times, want at most %d: %v", changes,
			maxTimeoutChanges, s.Timeouts))
	}
	for _, o := range outages {
		for _, c := range during(s.Timeouts, o.from, o.to, func(c TimeoutChange) time.Duration { return c.At }) {
			if before := s.timeoutAt(c.At - 1); before > 0 && c.Timeout > before {
				missed = append(missed, fmt.Sprintf("the outage at %v raises the timeout from %v to %v", o.from, before,
					c.Timeout))
			}
		}
	}
	return missed
}

// The timeout changes a bounded number of times in a day, or in the time -sim.day, and no outage raises it. It suits
// the links of each period: the cluster serves steadily before the outages begin.
func TestDistanceDay(t *testing.T) {
	needsDistance(t)
	length := min(cmp.Or(*day, 24*time.Hour), 24*time.Hour)
	faults, outages := dayOfLinks(*firstSeed, length)
	head := fmt.Sprintf("nodes=3 seed=%d layout=zones safety", *firstSeed)
	if *pinned {
		head += " timeout=5s"
	}
	r := runText(t, head+faults, Options{Think: 150 * ms, Limit: 3 * time.Hour})
	missed := r.Service.restless(outages)
	for begin := time.Duration(0); begin < length; begin += dayPeriod {
		missed = append(missed, r.Service.unsteady(begin+dayPeriod/2-steady, begin+dayPeriod/2)...)
	}
	if t.Logf("%d failovers, timeouts %v", r.Failovers, r.Service.Timeouts); len(missed) > 0 {
		t.Errorf("%s\n%s", strings.Join(missed, "\n"), r.Command)
	}
}

// Each judge of the checks above passes a sound stretch of a run, and notices what the script plants in another.
//
//test:long
func TestJudgesOfDistance(t *testing.T) {
	const second = time.Second
	r := runText(t, "nodes=3 seed=1 layout=zones; 6s crash p 1s; 9s timing 500 3s; 0s far 0s 27s", Options{Think: 50 * ms})
	s := &r.Service
	within := func(d time.Duration) func(time.Duration) time.Duration {
		return func(timeout time.Duration) time.Duration { return timeout + d }
	}
	restless := &Service{Timeouts: make([]TimeoutChange, maxTimeoutChanges+2)}
	for name, c := range map[string]struct {
		missed []string
		want   int
	}{
		"steady":             {s.unsteady(3*second, 6*second), 0},
		"a failover":         {s.unsteady(3*second, 8*second), 2},
		"a quick failover":   {s.slowKills(0, 1, within(2*second)), 0},
		"a slow failover":    {s.slowKills(0, 1, within(-100*ms)), 1},
		"a kill is left out": {s.slowKills(0, 2, within(2*second)), 1},
		"no rise":            {s.restless([]outage{{6 * second, 9 * second}, {12 * second, 20 * second}}), 0},
		"a rise":             {s.restless([]outage{{6 * second, 12 * second}}), 1},
		"too many changes":   {restless.restless(nil), 1},
	} {
		if len(c.missed) != c.want {
			t.Errorf("%s: want %d complaints, got %q", name, c.want, c.missed)
		}
	}
	poll, vote := VoteRequest{2, 2, 3, 2, true}, VoteRequest{2, 2, 3, 2, false}
	for want, c := range map[string]struct {
		epoch    protocol.Epoch
		requests []VoteRequest
	}{
		"":                                       {2, []VoteRequest{{2, 3, 2, 2, true}, poll, vote}},
		"(lost pre-vote)":                        {2, []VoteRequest{poll, poll, vote}},
		"(split vote)":                           {3, []VoteRequest{poll, vote, {2, 3, 2, 2, false}}},
		"(the first candidate was not promoted)": {3, []VoteRequest{poll, vote}},
	} {
		s := Service{Primaries: []Reign{{0, 1, 1}, {3, 2, c.epoch}}, Requests: c.requests}
		if got := s.secondElection(1); got != want {
			t.Errorf("an election is judged as %q, want %q", got, want)
		}
	}
}
