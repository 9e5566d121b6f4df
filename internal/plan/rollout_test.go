package plan

import (
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// rolloutWorld is a cluster in which every node runs a Rollout. A timing is the length of its timeout.
type rolloutWorld struct {
	*run
	voters, listed ids
	planners       [5]Rollout
	uses           [5]int
	basis          [5]Basis
	committed      int
	revision       uint64

	primary protocol.NodeID
	epoch   protocol.Epoch
	told    [5]uint64 // the revision that each node has confirmed to this primary
	rounds  int       // in which this primary had another timing than the cluster

	down       protocol.NodeID
	noHandover bool
	mayFail    int // more steps
	failed     bool
}

// TestModelOfRollout changes the timing twice. Any two steps may fail, or one node, or all handovers.
func TestModelOfRollout(t *testing.T) {
	explore(t, func(r *run) {
		w := &rolloutWorld{run: r, voters: choose(r, "voters", ids{1, 2, 3}, ids{1}), uses: [5]int{2, 2, 2, 2, 2}}
		w.listed = append(slices.Clone(w.voters), 4)
		w.promote(1)
		w.settle()
		switch choose(r, "fault", "steps", "node", "handovers") {
		case "steps":
			w.mayFail = 2
		case "node":
			w.down = choose[protocol.NodeID](r, "down", 2, 3, 4)
		default:
			w.noHandover = true
		}
		for range 2 {
			w.committed, w.revision = choose(r, "timeout", 1, 2, 3), w.revision+1
			w.settle()
		}
		w.down, w.mayFail, w.uses[4], w.basis[4] = 0, 0, 9, Basis{} // node 4 has a new disk
		w.promote(w.primary)
		w.settle()
	})
}

func (w *rolloutWorld) promote(id protocol.NodeID) {
	w.primary, w.epoch, w.told, w.rounds = id, w.epoch+1, [5]uint64{}, 0
}

func (w *rolloutWorld) settle() {
	for range 6 {
		for _, id := range w.listed {
			w.round(id)
		}
	}
	for _, id := range w.listed {
		w.never(id != w.down && (w.uses[id] != w.committed || w.basis[id].Revision != w.revision), "the nodes never agree")
	}
}

func (w *rolloutWorld) round(id protocol.NodeID) {
	p, same := &w.planners[id], w.uses[id] == w.committed
	if id == w.primary && !same && w.revision != 0 {
		w.rounds++
	}
	p.Begin(View{Local: id, Primary: id == w.primary, Epoch: w.epoch, Voters: w.voters, Listed: w.listed},
		Timings{Own: w.basis[id], Revision: w.revision, Same: same, Shorter: w.committed < w.uses[id], HasLeader: true})
	for step, due := p.Next(p.revision); due; step, due = p.Next(p.revision) {
		w.never(id != w.primary, "a replica acts")
		fails := step.Node == w.down || step.Do == HandOver && w.noHandover
		if w.mayFail > 0 && choose(w.run, step, "works", "fails") == "fails" {
			fails, w.mayFail = true, w.mayFail-1
		}
		if w.failed = w.failed || fails; !fails {
			w.take(step, same)
			p.Done(step)
		}
	}
}

func (w *rolloutWorld) take(step TimingStep, same bool) {
	switch id := step.Node; step.Do {
	case HandOver:
		w.never(same, "a handover without need")
		w.never(w.uses[id] != w.committed || id == 4, "a handover to a node without the timing or a vote")
		for _, other := range w.voters {
			w.never(!w.failed && other != w.primary && w.uses[other] < w.uses[id], "the new primary is too slow for a voter")
		}
		w.promote(id)
	case Adopt:
		w.never(w.told[id] == w.revision, "a node is told twice")
		w.never(id == 4 && !same, "a node without a vote does not come last")
		for _, other := range w.voters {
			w.never(!w.failed && !same && w.uses[other] < w.uses[w.primary], "the primary is too slow for two voters")
		}
		w.uses[id], w.basis[id], w.told[id] = w.committed, Basis{Revision: w.revision}, w.revision
		if id == w.primary && !same {
			w.never(len(w.voters) > 1 && !w.noHandover, "an election although a node can take over")
			w.never(!w.failed && w.rounds > 1 || w.noHandover && len(w.voters) > 1 && w.rounds != 3,
				"the primary gives up too early or too late")
			w.promote(id)
		}
	default:
		w.never(step.Do != CommitSettings || w.revision != 0, "the timing of the cluster is replaced")
		w.committed, w.revision = w.uses[id], 1
	}
}

// A handover that fails can make the same node primary of a new epoch.
func TestRolloutCountsHandoversAcrossEpochs(t *testing.T) {
	var r Rollout
	for try := 1; try <= handOverTries; try++ {
		r.Begin(View{Local: 1, Primary: true, Voters: ids{1, 2, 3}, Epoch: protocol.Epoch(try)}, Timings{Revision: 7})
		if got := slices.Contains(r.steps, TimingStep{Adopt, 1}); got != (try == handOverTries) {
			t.Errorf("try %d: the primary adopts the timing without a handover: %v", try, got)
		}
	}
}

// A node that starts without a leader, as after a recovery, can adopt a timing before it knows of any epoch.
func TestRolloutBeforeTheFirstEpoch(t *testing.T) {
	var r Rollout
	for _, want := range []bool{true, false} {
		r.Begin(View{Local: 1}, Timings{Revision: 7, Automatic: true})
		step, due := r.Next(7)
		if r.Done(step); due != want {
			t.Errorf("%+v is due: %v, want %v", step, due, want)
		}
	}
}

// The operator takes a change back while the first handover waits, for example for the copy of a slot.
func TestRolloutEndsWithItsTiming(t *testing.T) {
	var r Rollout
	r.Begin(View{Local: 1, Primary: true, Voters: ids{1, 2, 3}}, Timings{Revision: 7})
	for _, want := range []TimingStep{{Adopt, 2}, {Adopt, 3}, {HandOver, 2}} {
		if step, _ := r.Next(7); step != want {
			t.Fatalf("%+v, want %+v", step, want)
		} else if step.Do == Adopt {
			r.Done(step)
		}
	}
	if step, due := r.Next(8); due {
		t.Errorf("%+v is due for a timing that was replaced", step)
	}
}
