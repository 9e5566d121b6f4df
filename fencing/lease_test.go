package fencing

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestLeaseTimes(t *testing.T) {
	for _, timeout := range []time.Duration{0, 1, 111, 112, time.Millisecond, 20 * time.Millisecond,
		250 * time.Millisecond, time.Hour} {
		d := LeaseFor(timeout)
		if ExpiredAfter(d) > timeout {
			t.Errorf("D = %v: D(1+ε) = %v is more than the heartbeat timeout %v", d, ExpiredAfter(d), timeout)
		}
		if timeout > time.Millisecond && d < timeout*100/(100+DriftPercent)*99/100 {
			t.Errorf("D = %v of a heartbeat timeout of %v is shorter than necessary", d, timeout)
		}
		// Both clocks are off by ε, in the worse direction.
		const ε = DriftPercent / 100.
		if real, waited := float64(HeldFor(d))/(1-ε), float64(ExpiredAfter(d))/(1+ε); real > waited+1 {
			t.Errorf("D = %v: held for %v, over after %v", d, real, waited)
		}
	}
}

func nodeIDs(ids ...protocol.NodeID) []protocol.NodeID { return ids }

func TestDeadline(t *testing.T) {
	const d = 100
	s := Renewals{Local: 1}
	three := nodeIDs(1, 2, 3)
	deadline := func(want time.Duration, runs bool, configurations ...[]protocol.NodeID) {
		t.Helper()
		if got, ok := s.Deadline(7, d, 1000, configurations...); got != want || ok != runs {
			t.Errorf("Deadline = %v, %v, want %v, %v", int64(got), ok, int64(want), runs)
		}
	}
	deadline(0, false)
	deadline(0, false, three)
	deadline(NoDeadline, true, nodeIDs(1))
	s.Note(7, 2, 500)
	deadline(588, true, three)
	s.Note(7, 2, 400) // answers may come in any order
	s.Note(6, 3, 900) // of an older epoch
	s.Note(7, 4, 950) // not a voter
	deadline(588, true, three)
	s.Note(7, 3, 700)
	deadline(788, true, three)
	deadline(588, true, three, nodeIDs(1, 2))            // the earlier one
	deadline(0, false, three, nodeIDs(1, 5))             // both are required
	deadline(588, true, nodeIDs(1), nodeIDs(1, 2))       // no longer alone
	deadline(788, true, nodeIDs(2, 3, 4), nodeIDs(1, 3)) // the leader is not a voter
	deadline(588, true, nodeIDs(1, 2, 3, 5, 6))          // three of five, including the leader
	s.Note(8, 2, 990)                                    // a new epoch starts without stamps
	deadline(0, false, three)
}

// Renewals give the same result as a search through all recorded answers.
//
//test:long
func TestRenewalsMatchReferenceModel(t *testing.T) {
	type success struct {
		epoch protocol.Epoch
		voter protocol.NodeID
		sent  time.Duration
	}
	for seed := range uint64(500) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		s := Renewals{Local: 1}
		var all []success
		var newest protocol.Epoch
		for now := time.Duration(1); now < 60; now++ {
			if one := (success{protocol.Epoch(rnd.IntN(int(now)/20+1) + 1), protocol.NodeID(rnd.IntN(6) + 1),
				time.Duration(rnd.IntN(int(now)))}); rnd.IntN(2) == 0 {
				s.Note(one.epoch, one.voter, one.sent)
				if one.voter != 1 {
					all = append(all, one)
					newest = max(newest, one.epoch)
				}
			}
			var configurations [][]protocol.NodeID
			for range rnd.IntN(2) + 1 {
				var voters []protocol.NodeID
				for id := range protocol.NodeID(6) {
					if rnd.IntN(3) > 0 {
						voters = append(voters, id+1)
					}
				}
				if len(voters) > 0 {
					configurations = append(configurations, voters)
				}
			}
			epoch := protocol.Epoch(rnd.IntN(4) + 1)
			want, runs := time.Duration(0), false
			for at := time.Duration(0); at <= now && len(configurations) > 0; at++ {
				all := !slices.ContainsFunc(configurations, func(voters []protocol.NodeID) bool {
					yes := 0
					for _, id := range voters {
						supported := slices.ContainsFunc(all,
							func(o success) bool { return o.epoch == epoch && epoch == newest && o.voter == id && o.sent >= at })
						if id == 1 || supported {
							yes++
						}
					}
					return 2*yes <= len(voters)
				})
				if all {
					want, runs = at, true
				}
			}
			if got, ok := s.Since(epoch, now, configurations...); got != want || ok != runs {
				t.Fatalf("seed %d at %d: Since(%d, %v) = %v, %v, want %v, %v", seed, now, epoch, configurations, int64(got),
					ok, int64(want), runs)
			}
		}
	}
}

func TestSupport(t *testing.T) {
	h := NewSupport(100)
	age := func(epoch protocol.Epoch, now, want time.Duration, of protocol.Epoch) {
		t.Helper()
		if got, newest := h.Age(epoch, now); got != want || newest != of {
			t.Errorf("Age(%d) = %d of epoch %d, want %d of %d", epoch, got, newest, want, of)
		}
	}
	age(9, 150, 50, 0) // since the start, because it may have supported right before
	h.Note(5, 200)
	h.Note(5, 250)
	age(6, 300, 50, 5)
	age(5, 300, 200, 0) // the candidate's own epoch does not count
	h.Note(6, 310)
	age(6, 320, 70, 5)
	age(7, 320, 10, 6)
	h.Note(5, 330) // an older leader again
	age(6, 340, 10, 5)
	age(7, 340, 30, 6)
}

func TestLeaseWait(t *testing.T) {
	at := time.Unix(1000, 0)
	var o LeaseWait
	if !o.Until(100, nodeIDs(1, 2)).IsZero() {
		t.Error("waits although there is no lease")
	}
	o.Answer(at, 1, 50)
	o.Answer(at, 2, 20)
	o.Answer(at, 3, 0)
	o.Answer(at.Add(500), 2, 515) // the same support, reported again
	o.Answer(at.Add(500), 2, 500) // and later
	if got := o.Until(100, nodeIDs(1, 2)); got != at.Add(112-20) {
		t.Errorf("until %v", got.Sub(at))
	}
	if got := o.Until(100, nodeIDs(1, 2, 3)); got != at.Add(112) {
		t.Errorf("until %v", got.Sub(at))
	}
	o.Answer(at, 4, 1<<63-1)
	if got := o.Until(100, nodeIDs(4)); got.After(at) {
		t.Errorf("until %v", got.Sub(at))
	}
}

// The leader, the voters and the winner have clocks of different rates, and
// messages are delayed at random. When the winner has waited, the leader's lease
// has expired (I1). Without any one of the rules this fails.
//
//test:long
func TestLeaseIsOverWhenTheWinnerHasWaited(t *testing.T) {
	for _, broken := range []string{"", "stamped on receipt", "age ignored", "supports after the promise",
		"drift not allowed for"} {
		overlaps := 0
		for seed := range uint64(4000) {
			if leaseOverlaps(rand.New(rand.NewPCG(seed, 3)), broken) {
				overlaps++
			}
		}
		if (overlaps > 0) != (broken != "") {
			t.Errorf("with %q broken, two primaries in %d of 4000 runs", broken, overlaps)
		}
	}
}

func leaseOverlaps(rnd *rand.Rand, broken string) bool {
	const d = 100_000 // µs, as durations
	rate := func() float64 {
		if broken == "drift not allowed for" {
			return 1 + (rnd.Float64()-0.5)*0.6
		}
		return 1 + (rnd.Float64()-0.5)*2*DriftPercent/100*0.999
	}
	n := 3 + 2*rnd.IntN(2)
	var voters []protocol.NodeID
	clocks := make([]func(real float64) time.Duration, n+1)
	for i := range n {
		voters = append(voters, protocol.NodeID(i+1))
		r, offset := rate(), rnd.Float64()*1e6
		clocks[i+1] = func(real float64) time.Duration { return time.Duration(offset + r*real) }
	}
	leader, winner := voters[0], voters[1]
	const began = 1e6
	stamps, support, promised := Renewals{Local: leader}, map[protocol.NodeID]*Support{}, map[protocol.NodeID]float64{}
	for _, id := range voters {
		support[id] = NewSupport(clocks[id](0))
		promised[id] = began + rnd.Float64()*1e5
	}
	granted := append([]protocol.NodeID{winner}, voters[2:]...)
	rnd.Shuffle(len(granted)-1, func(i, j int) { granted[i+1], granted[j+1] = granted[j+1], granted[i+1] })
	granted = granted[:n/2+1]
	type answer struct {
		voter    protocol.NodeID
		sent, at float64
	}
	var answers []answer
	for real := began - 3e5; real < began+4e5; real += 1e4 {
		for _, id := range voters[1:] {
			arrives := real + rnd.Float64()*1e5
			if arrives < promised[id] || broken == "supports after the promise" || !slices.Contains(granted, id) &&
				id != winner {
				support[id].Note(5, max(clocks[id](arrives), support[id].last))
				answers = append(answers, answer{id, real, arrives + rnd.Float64()*2e5})
			}
		}
	}
	// A voter outside the ballot may still support the leader, which counts for the
	// lease.
	var wait LeaseWait
	start := time.Unix(0, 0)
	var counted float64
	for _, id := range granted {
		age := clocks[id](promised[id]) - min(support[id].last, clocks[id](promised[id]))
		if broken == "age ignored" {
			age = d * 2
		}
		arrives := promised[id] + rnd.Float64()*1e5
		wait.Answer(start.Add(clocks[winner](arrives)), id, age)
		counted = max(counted, arrives)
	}
	until := wait.Until(d, granted).Sub(start)
	for real := counted; ; real += 1e3 {
		if clocks[winner](real) < until {
			continue
		}
		for _, a := range answers { // including those that arrive while the leader is stopped
			if a.at <= real {
				sent := a.sent
				if broken == "stamped on receipt" {
					sent = a.at
				}
				stamps.Note(5, a.voter, clocks[leader](sent))
			}
		}
		deadline, runs := stamps.Deadline(5, d, clocks[leader](real), voters)
		return runs && clocks[leader](real) < deadline
	}
}
