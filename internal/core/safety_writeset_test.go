package core

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

type ids = []protocol.NodeID

func (h *host) alone() machine.WriteSet {
	return machine.WriteSet{Nodes: ids{h.id}, Complete: ids{h.id}}
}

// halt commits a command that no node knows.
func (r *rig) halt() { r.must(r.primary.Consensus.Raft().Apply([]byte(`"Unknown"`), 0).Error()) }

func TestOnlyTheLatestPrimaryChangesTheWriteSet(t *testing.T) {
	inRig(t, func(r *rig) {
		p, now := r.primary, r.primary.cluster.View(r.primary.Driver)
		earlier, stale, other := now, now, now
		earlier.Epoch, stale.Rules.WriteSet, other.Local = now.Epoch-1, r.replica.alone(), r.replica.id
		r.refused(p.writeSets.replace(earlier, p.alone()), "was promoted")
		r.refused(p.writeSets.replace(stale, p.alone()), "changed meanwhile")
		r.refused(p.writeSets.replace(other, r.replica.alone()), "was promoted")
		r.must(p.writeSets.replace(now, p.alone()))
	})
}

func TestPrimaryWithoutLeaseKeepsTheWriteSet(t *testing.T) {
	inRig(t, func(r *rig) {
		p := r.primary
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		r.replica.hangs.Store(true)
		changesWith := func(guard *fencing.Guard) bool {
			w, before := p.writeSets, p.cluster.Rules().WriteSet
			w.guard, w.copies = guard, plan.Copies{}
			for range 10 {
				r.must(w.adjust())
				<-time.After(time.Second)
			}
			return !p.cluster.Rules().WriteSet.Equal(before)
		}
		if changesWith(fencing.NewGuard(p.config.Clock)) {
			r.Fatal("the write set has changed without a lease")
		}
		if !changesWith(p.Guard) {
			r.Error("the write set has not changed with a lease")
		}
	})
}

func TestHaltedLeaderChecksNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		p := r.primary
		r.halt()
		before := p.Consensus.Raft().LastIndex()
		_, _ = p.ProposeIf(r.Context(), command.KvWrite{Key: []byte("k")}, 0)
		_ = p.writeSets.replace(p.cluster.View(p.Driver), p.alone())
		if p.Consensus.Raft().LastIndex() != before {
			r.Error("it has proposed a write that depends on its outdated state")
		}
	})
}

// MayCommit and the leadership would stop a replica later, so this looks at its first step.
func TestReplicaLeavesTheWriteSetToThePrimary(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		time.Sleep(3 * time.Second)
		for _, h := range []*host{r.primary, r.replica} {
			if h.Driver.Status().Role == protocol.RolePrimary {
				continue
			}
			calls := new(callCounter)
			h.writeSets.calls = new(*h.calls)
			h.writeSets.calls.Peers = calls
			if r.must(h.writeSets.adjust()); calls.Load() > 0 {
				r.Errorf("a replica has sent %d requests", calls.Load())
			}
		}
	})
}

type callCounter struct{ atomic.Int64 }

func (c *callCounter) Call(context.Context, protocol.NodeID, protocol.Message) (protocol.Message, error) {
	c.Add(1)
	return nil, errInjected
}
