package plan

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// onALine returns the measurements of node 1 if the round trips are the distances between some places, in ms.
func onALine(places ...time.Duration) Measurements {
	m := Measurements{Local: 1, Strains: map[protocol.NodeID]Strain{}, Distances: Distances{}}
	for i, from := range places {
		id := protocol.NodeID(i + 1)
		m.Voters, m.Strains[id], m.Distances[id] = append(m.Voters, id), Strain{}, map[protocol.NodeID]time.Duration{}
		for j, to := range places {
			m.Distances[id][protocol.NodeID(j+1)] = (from - to).Abs() * time.Millisecond
		}
	}
	return m
}

func (m Measurements) lacking(silent ...protocol.NodeID) Measurements {
	strains := map[protocol.NodeID]Strain{}
	for _, id := range without(m.heard(), silent...) {
		strains[id] = m.Strains[id]
	}
	m.Strains = strains
	return m
}

func (m Measurements) with(s Strain, nodes ...protocol.NodeID) Measurements {
	for _, id := range nodes {
		m.Strains[id] = s
	}
	return m
}

func TestNeededTimeouts(t *testing.T) {
	const ms = time.Millisecond
	witness := onALine(0, 100, 50, 50)
	witness.Witnesses = ids{3, 4}
	for name, c := range map[string]struct {
		Measurements
		want time.Duration
	}{
		"one node":                       {onALine(0), 250},
		"three zones":                    {onALine(0, 1, 2), 250},
		"within the margin":              {onALine(0, 0, 41), 250},
		"beyond the margin":              {onALine(0, 0, 42), 500},
		"two nodes":                      {onALine(0, 100), 1000},
		"three regions":                  {onALine(0, 30, 150), 1500},
		"two near nodes and a far one":   {onALine(0, 1, 240), 2000},
		"the far one is down":            {onALine(0, 1, 240).lacking(3), 250},
		"four near nodes and a far one":  {onALine(0, 1, 2, 3, 240), 250},
		"one of the four is down":        {onALine(0, 1, 2, 3, 240).lacking(2), 250},
		"two of the four are down":       {onALine(0, 1, 2, 3, 240).lacking(2, 3), 2000},
		"three near nodes, two far ones": {onALine(0, 1, 2, 240, 240), 2000},
		"a witness cannot lead":          {witness, 1000},
		"a minority":                     {onALine(0, 240, 240, 240, 240).lacking(3, 4, 5), 250},
		"beyond the ladder":              {onALine(0, 0, 2000), 5000},
		"a slow disk among three":        {onALine(0, 0, 0).with(Strain{Disk: 120 * ms}, 3), 750},
		"a slow disk among five":         {onALine(0, 0, 0, 0, 0).with(Strain{Disk: 120 * ms}, 3), 250},
		"one very slow disk":             {onALine(0, 0, 0).with(Strain{Disk: time.Second}, 3), 1000},
		"the same, and a node is down":   {onALine(0, 0, 0).with(Strain{Disk: time.Second}, 3).lacking(2), 1000},
		"two very slow disks":            {onALine(0, 0, 0).with(Strain{Disk: time.Second}, 2, 3), 5000},
		"late heartbeats":                {onALine(0, 0, 0).with(Strain{Late: 340 * ms}, 2), 1500},
		"busy machines":                  {onALine(0, 0, 0).with(Strain{Late: 60 * ms, Busy: 35 * ms}, 1), 500},
		"a machine that runs tests":      {onALine(0, 0, 0).with(Strain{50 * ms, 80 * ms, 25 * ms, 0}, 1, 2, 3), 250},
	} {
		if got := c.Need().From(Shortest); got != c.want*ms {
			t.Errorf("%s: %v because %v, want %v", name, got, c.Need(), c.want*ms)
		}
	}
}

func TestFoundersWaitOnlyForLongRoundTrips(t *testing.T) {
	if _, known := onALine(0, 1, 2).Founding(1); !known {
		t.Error("near founders wait")
	}
	unmeasured := onALine(0, 1, 2)
	unmeasured.Distances[2], unmeasured.Distances[3] = nil, nil
	if _, known := unmeasured.Founding(1); known {
		t.Error("a pair that is not measured counts as near")
	}
	far := onALine(0, 1, 240).with(Strain{Disk: time.Second}, 1, 2, 3)
	if near, far := (Need{}).WithLowCPUPriority(), far.Trips().WithLowCPUPriority(); near.From(Shortest) != 3*Shortest ||
		far.Cause != ByRoundTrip {
		t.Errorf("without a raised priority, near nodes need %+v, and far ones %+v", near, far)
	}
	if _, known := far.Founding(1); known {
		t.Error("the first answer is believed")
	}
	if need, known := far.Founding(foundingRounds); !known || need.Step() != 2*time.Second {
		t.Errorf("%v, %v", need, known)
	}
}

func TestFreedTimeoutIsNotShortenedBlindly(t *testing.T) {
	m := onALine(0, 1, 2)
	if got, _ := m.Freed(time.Minute); got != Shortest {
		t.Errorf("%v with all voters", got)
	}
	for present, want := range map[time.Duration]time.Duration{1: Shortest, time.Second: time.Second,
		time.Minute: MaxUnattended} {
		if got, _ := m.lacking(3).Freed(present); got != want {
			t.Errorf("%v after %v without a voter, want %v", got, present, want)
		}
	}
}

// chooseFor runs the Chooser of node 1 as primary, and returns its timeouts. world gives each second's measurements,
// and may pass delays.
func chooseFor(t *testing.T, seconds int, first time.Duration, world func(*Chooser, *Situation)) []time.Duration {
	var c Chooser
	all := []time.Duration{first}
	for second := range int64(seconds) {
		timeout := all[len(all)-1]
		s := Situation{Now: time.Unix(second, 0), Primary: 1, Epoch: 1, Timeout: timeout, Own: timeout}
		world(&c, &s)
		s.Strains[1] = c.Strain(s.Now, s.Measurements)
		if choice := c.Next(s); choice.Do != "" {
			if all = append(all, choice.Timeout); !slices.Contains(ladder, choice.Timeout) || choice.Why == "" {
				t.Fatalf("after %v: %+v", all, choice)
			}
		}
	}
	return all
}

// Whatever is measured, the timeout only rises within a day, so it changes less often than the ladder has steps.
//
//test:long
func TestChoicesAreFew(t *testing.T) {
	changes := 0
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var m Measurements
		var late, write time.Duration
		all := chooseFor(t, 3600, Shortest, func(c *Chooser, s *Situation) {
			if scale := 1 + s.Now.Unix()/8; s.Now.Unix() == 0 || rng.IntN(60) == 0 {
				draw := func() time.Duration { return time.Duration(rng.Int64N(scale)) }
				m, late, write = onALine(0, draw(), draw()), draw()*time.Millisecond, draw()*time.Millisecond
			}
			s.Measurements = m.lacking(protocol.NodeID(2 + rng.IntN(20)))
			c.Beat(*s, 2, late)
			c.Wrote(*s, write)
		})
		if changes += len(all) - 1; !slices.IsSorted(all) || len(slices.Compact(slices.Clone(all))) != len(all) {
			t.Errorf("seed %d: %v", seed, all)
		}
	}
	if changes < 16 {
		t.Errorf("only %d changes, so the test shows nothing", changes)
	}
}

func TestOneSlowDiskIsNamedUnlessNoPrimaryLasts(t *testing.T) {
	for primary, want := range map[protocol.NodeID]Choice{1: {SlowDisk: 3},
		protocol.NoNode: {Do: ResetChoice, Timeout: MaxUnattended}} {
		var c Chooser
		var got Choice
		for second := range int64(30) {
			got = c.Next(Situation{Measurements: onALine(0, 0, 0).with(Strain{Disk: time.Second}, 3),
				Now: time.Unix(second, 0), Primary: primary, Timeout: loneDisk, Own: loneDisk})
		}
		if got.Do != want.Do || got.Timeout != want.Timeout || got.SlowDisk != want.SlowDisk {
			t.Errorf("with the primary %d: %+v, want %+v", primary, got, want)
		}
	}
}

// A copy keeps a disk and a machine busy. That counts neither then, nor when the node has got its vote.
func TestCopyRaisesNoTimeout(t *testing.T) {
	for _, copied := range []protocol.NodeID{1, 2} {
		all := chooseFor(t, 120, Shortest, func(c *Chooser, s *Situation) {
			if s.Measurements = onALine(0, 1, 2); s.Now.Unix() >= 60 {
				return
			}
			if s.Arriving = (ids{copied}); copied == s.Local {
				c.Wrote(*s, time.Second)
			} else {
				c.Beat(*s, copied, 200*time.Millisecond)
			}
		})
		if len(all) > 1 {
			t.Errorf("the copy of node %d gives the timeouts %v", copied, all)
		}
	}
}

func TestDistanceAloneIsNoStrain(t *testing.T) {
	if got := new(Gauge).Strain(time.Unix(0, 0), onALine(240, 0, 1, 2, 3)); got != (Strain{}) {
		t.Errorf("a far node that has never led reports %+v", got)
	}
}

// The primary is far from four near voters.
func TestFarPrimaryRaisesTheTimeoutOnlyIfItStays(t *testing.T) {
	for _, c := range []struct {
		heirs            ids
		seconds, changes int
	}{{ids{2}, 55, 0}, {ids{2}, 70, 1}, {nil, 5, 1}} {
		all := chooseFor(t, c.seconds, Shortest, func(_ *Chooser, s *Situation) {
			s.Measurements, s.Heirs = onALine(70, 0, 1, 2, 3), c.heirs
		})
		if len(all)-1 != c.changes {
			t.Errorf("%+v: %v", c, all)
		}
	}
}

// The cluster has raised its timeout for a far node, and the primary has kept its own.
func TestPrimaryIsInDangerIfItsTimeoutAllowsForNoLoss(t *testing.T) {
	for name, c := range map[string]struct {
		Situation
		want bool
	}{
		"four round trips fit":    {Situation{Measurements: onALine(0, 0, 62)}, false},
		"they do not":             {Situation{Measurements: onALine(0, 0, 63)}, true},
		"another raise is due":    {Situation{Measurements: onALine(0, 0, 400)}, false},
		"a load fills the link":   {Situation{Measurements: onALine(0, 0, 240), Trailing: ids{3}}, false},
		"a copy does":             {Situation{Measurements: onALine(0, 0, 240), Arriving: ids{3}}, false},
		"a node that never votes": {Situation{Measurements: onALine(0, 0, 240), Arriving: ids{4}}, true},
	} {
		c.Now, c.Primary, c.Timeout, c.Own = time.Unix(0, 0), 1, 2*time.Second, Shortest
		if got := new(Chooser).Next(c.Situation).Danger; got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// Every half minute a node pauses or dies, for any length of time. Its last round trips and writes are very slow.
//
//test:long
func TestNoOutageRaisesTheTimeout(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 2))
		places := make([]time.Duration, 3+2*rng.IntN(2))
		for i := range places {
			places[i] = time.Duration(rng.IntN([]int{3, 300}[seed%2]))
		}
		m := onALine(places...)
		trip := m.reach(1, m.Voters)
		for _, id := range m.Voters[1:] {
			trip = max(trip, m.reach(1, without(m.Voters, id)))
		}
		var victim protocol.NodeID
		var length time.Duration
		first := max(m.Need().Step(), Need{Timeout: chosenTrips * trip}.Step())
		all := chooseFor(t, 900, first, func(c *Chooser, s *Situation) {
			s.Measurements = m.lacking()
			switch since := time.Duration(s.Now.Unix()%30) * time.Second; {
			case since == 0:
				victim = protocol.NodeID(2 + rng.IntN(len(places)-1))
				length = time.Duration(rng.Int64N(int64([]time.Duration{s.Timeout, 25 * time.Second}[rng.IntN(2)])))
				c.Beat(*s, victim, length)
				c.Wrote(*s, length)
			case since < length && since < 5*time.Second: // its last report still counts
				s.Strains[victim] = Strain{Disk: time.Second, Late: time.Second}
			case since < length:
				s.Measurements = m.lacking(victim)
			}
		})
		if len(all) > 1 {
			t.Errorf("seed %d, nodes at %d: %v", seed, places, all)
		}
	}
}
