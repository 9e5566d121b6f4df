package attach

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
)

var (
	seeds     = flag.Uint64("attach.seeds", 6, "the number of seeds")
	firstSeed = flag.Uint64("attach.seed", 1, "the first seed; tools/replay repeats a run exactly")
)

// Each seed changes the lease of four servers as the manual says, with a fault before each step.
//
//test:long
func TestSeeds(t *testing.T) {
	calls, faults := 0, uint64(0)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bypassed := false
			play := func(r *rig) {
				random := rand.New(rand.NewPCG(seed, 0))
				for _, s := range r.servers {
					s.percent = time.Duration(100 + (random.IntN(3)-1)*fencing.DriftPercent)
				}
				from, to := 3*timeout, 10*timeout
				if random.IntN(2) == 0 {
					from, to = to, from
				}
				r.attach(Config{Lease: from})
				both := max(from, to)
				for _, cfg := range []Config{{Lease: from, MaxLease: both}, {Lease: to, MaxLease: both}, {Lease: to}} {
					for _, i := range random.Perm(len(r.servers)) {
						r.disturb(random)
						r.pass(time.Duration(random.Int64N(int64(2 * both))))
						if random.IntN(4) > 0 {
							r.heal()
						}
						r.must(r.servers[i].Close())
						r.servers[i].attach(cfg)
					}
				}
				r.heal()
				r.pass(both)
				if r.splitOverVoters() {
					faults++
				} else {
					r.restartIfBlocked()
					r.next(nil)
				}
				calls += len(r.history())
				bypassed = r.bypassed
			}
			if blocksATransfer(func() { withRig(t, seed, 4, play) }) {
				if faults++; !bypassed {
					t.Error("the transfers of this package alone have blocked Raft")
				}
			}
		})
	}
	t.Logf("%d seeds, %d calls of the job; %d faults of Raft itself", *seeds, calls, faults)
	if faults > 1+*seeds/100 {
		t.Error("too few seeds have shown that a job begins again")
	}
}

func (r *rig) disturb(random *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*timeout)
	defer cancel()
	calls := r.history()
	last, some := calls[len(calls)-1].on, r.servers[random.IntN(len(r.servers))]
	switch random.IntN(11) { // a request may fail, because the leader may have changed
	case 0, 1:
		last.strand()
	case 2:
		for _, s := range r.servers {
			s.side.Store(random.Int32N(2))
		}
		r.connect()
	case 3:
		last.crash()
		last.boot()
		last.attach(last.cfg)
	case 4:
		_ = last.Switchover(ctx, "")
	case 5:
		r.bypassed = r.bypassed || last.leads()
		last.raft.LeadershipTransfer()
	case 6:
		_ = outcome(ctx, last.raft.DemoteVoter(some.id, 0, timeout))
	case 7:
		_ = outcome(ctx, last.raft.RemoveServer(r.other(last).id, 0, timeout))
	case 8:
		for _, s := range r.servers {
			_ = outcome(ctx, last.raft.AddVoter(s.id, s.wire.LocalAddr(), 0, timeout))
		}
	case 9:
		last.lag.Store(random.Int64N(int64(10 * timeout)))
	case 10:
		last.slow.Store(true)
		last.raft.Apply(nil, timeout)
	}
}

func (r *rig) heal() {
	for _, s := range r.servers {
		s.side.Store(0)
		s.lag.Store(0)
		s.hung.Store(false)
		s.slow.Store(false)
	}
	r.connect()
}
