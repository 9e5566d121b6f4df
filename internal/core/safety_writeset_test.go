package core

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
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
		p, none := r.primary, machine.WriteSet{}
		epoch := p.Driver.Status().Epoch
		r.refused(p.replaceWriteSet(epoch-1, none, p.alone()), "was promoted")
		r.refused(p.replaceWriteSet(epoch, r.replica.alone(), p.alone()), "changed meanwhile")

		// A leader that is not the primary of that epoch.
		leader := &Node{Consensus: p.Consensus, FSM: p.FSM, life: p.life, cfg: r.replica.cfg}
		r.refused(leader.replaceWriteSet(epoch, none, r.replica.alone()), "was promoted")
		r.must(p.replaceWriteSet(epoch, none, p.alone()))
	})
}

func TestHaltedLeaderChecksNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		p := r.primary
		r.halt()
		before := p.Consensus.Raft().LastIndex()
		_, _ = p.ProposeIf(r.Context(), command.KvWrite{Key: []byte("k")}, 0)
		_ = p.replaceWriteSet(p.Driver.Status().Epoch, machine.WriteSet{}, p.alone())
		if p.Consensus.Raft().LastIndex() != before {
			r.Error("it has proposed a write that depends on its outdated state")
		}
	})
}

// replaceWriteSet and the leadership would stop a replica later, so this looks at its first step.
func TestReplicaLeavesTheWriteSetToThePrimary(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		time.Sleep(3 * time.Second)
		for _, h := range []*host{r.primary, r.replica} {
			if h.Driver.Status().Role == protocol.RolePrimary {
				continue
			}
			calls := new(callCounter)
			life, end := context.WithTimeout(r.Context(), time.Second)
			defer end()
			n := &Node{Consensus: h.Consensus, FSM: h.FSM, Driver: h.Driver, life: life, cfg: h.cfg}
			n.cfg.Peers = calls
			if n.adjustWriteSet(); calls.Load() > 0 {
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

func TestWhoIsCompleteInTheNextWriteSet(t *testing.T) {
	set := func(nodes ids, complete ...protocol.NodeID) machine.WriteSet {
		return machine.WriteSet{Nodes: nodes, Complete: complete}
	}
	two, three := ids{1, 2}, ids{1, 2, 3}
	for name, c := range map[string]struct {
		from, want machine.WriteSet
		up         ids // the others answer from far behind
		confirmed  protocol.WriteQuorum
	}{
		"at first only the primary":    {up: two, want: set(two, 1)},
		"after a permit, too":          {from: set(two, 2), up: two, want: set(two, 1)},
		"not a node that fell behind":  {from: set(two, 1, 2), up: ids{1}, want: set(ids{1}, 1)},
		"not a node that has returned": {from: set(ids{1}, 1), up: two, want: set(two, 1)},
		"not by some of the copies":    {set(two, 1), set(two, 1), two, protocol.WriteQuorum{Nodes: two, Copies: 1}},
		"not by other nodes":           {set(two, 1), set(two, 1), two, protocol.WriteQuorum{Nodes: three, Copies: 2}},
		"all that have confirmed":      {set(two, 1), set(two, 1, 2), two, protocol.WriteQuorum{Nodes: two, Copies: 2}},
		"a usual quorum needs no set":  {set(three, 1), set(nil), three, protocol.WriteQuorum{Nodes: three, Copies: 3}},
	} {
		var seen copies
		now, own := time.Now(), protocol.Position{Timeline: 1, LSN: 9}
		positions := map[protocol.NodeID]protocol.Position{2: {}, 3: {}}
		for _, id := range c.up {
			positions[id] = own
		}
		for range 10 {
			now = now.Add(time.Second)
			seen.observe(now, own, positions)
		}
		if got := seen.next(now, 1, c.from, 3, three, c.confirmed); !got.Equal(c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
