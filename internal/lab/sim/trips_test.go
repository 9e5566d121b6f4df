package sim

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"
)

var tripKills = flag.Int("sim.kills", 2, "how many primaries TestFailoverTakesFewRoundTrips kills in each layout")

// The first election gives a primary, whatever the distances are. The promotion comes within promotionTrips round trips
// after the timeout, and the replicas know of it half a round trip later.
//
//test:long
func TestFailoverTakesFewRoundTrips(t *testing.T) {
	const promotionTrips = 6.5
	const every = 20 * time.Second // a write set needs that long to be complete again
	for _, c := range []struct {
		nodes   int
		layout  string
		timeout time.Duration
	}{{3, "40ms", 320 * ms}, {3, "150ms", 1200 * ms}, {5, "150ms", 1200 * ms}, {3, "regions", 1200 * ms},
		{3, "far", 1920 * ms}, {3, "witness", 1040 * ms}} {
		t.Run(fmt.Sprint(c.nodes, " ", c.layout), func(t *testing.T) {
			script := fmt.Sprintf("nodes=%d seed=%d layout=%s timeout=%v safety", c.nodes, *firstSeed, c.layout,
				c.timeout)
			for i := range time.Duration(*tripKills) {
				script += fmt.Sprintf("; %v crash p 4s", every/2+i*(every+37*ms))
			}
			r := runText(t, script, Options{Think: 100 * ms, Limit: time.Hour})
			s, trip := &r.Service, r.Script.layout().RoundTrip()
			if len(s.Downs) != *tripKills {
				t.Fatalf("%d of %d kills have found a primary\n%s", len(s.Downs), *tripKills, r.Command)
			}
			var trips []float64
			for _, k := range s.Downs {
				if why := s.secondElection(k.At); why != "" {
					t.Fatalf("the kill at %v needs a second election %s\n%s", k.At, why, r.Command)
				}
				trips = append(trips, float64(s.promotions(k.At, Forever)[0].At-k.At-c.timeout)/float64(trip))
			}
			if t.Logf("round trips after the timeout: %.1f", trips); slices.Max(trips) > promotionTrips {
				t.Errorf("want at most %v\n%s", promotionTrips, r.Command)
			}
		})
	}
}

// A switchover moves the primacy once, also with a timeout that is short for the distance. At most pausedTrips round
// trips lie between the last commit of the old primary and the promotion.
//
//test:long
func TestSwitchoverTakesFewRoundTrips(t *testing.T) {
	const pausedTrips, switchovers, every = 7.5, 3, 15 * time.Second
	for _, c := range []struct{ trip, timeout time.Duration }{{80 * ms, 250 * ms}, {300 * ms, 2400 * ms}} {
		script := fmt.Sprintf("nodes=3 seed=%d layout=%v timeout=%v safety; 0s far 0s %v", *firstSeed, c.trip, c.timeout,
			(switchovers+2)*every)
		for i := range time.Duration(switchovers) {
			script += fmt.Sprintf("; %v switch %s", (i+2)*every, Follower)
		}
		r := runText(t, script, Options{Think: c.trip / 10, Limit: time.Hour})
		for i := range time.Duration(switchovers) {
			at := (i + 2) * every
			next := r.Service.promotions(at, at+every)
			if len(next) != 1 || next[0].Node == r.Service.reignAt(at).Node {
				t.Fatalf("the switchover at %v has the promotions %v\n%s", at, next, r.Command)
			}
			trips := float64(r.Service.longestGap(at, next[0].At)) / float64(c.trip)
			if t.Logf("%.1f round trips of %v", trips, c.trip); trips > pausedTrips {
				t.Errorf("want at most %v\n%s", pausedTrips, r.Command)
			}
		}
	}
}
