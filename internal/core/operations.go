package core

import (
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
)

// operations returns those that run, as far as this node knows.
func (e *env) operations() ops.Running { return e.operationsIn(e.state()) }

func (e *env) operationsIn(s *fsm.State) (all ops.Running) {
	if e.raft.Raft() == nil { // the database may ask before the node has started
		return nil
	}
	add := func(k ops.Kind, runs bool) {
		if runs {
			all = append(all, ops.Operation{Kind: k})
		}
	}
	o := lastUpgrade(s)
	_, timing := s.Timing()
	members := storedMembers(s, plan.View{Voters: e.raft.Voters(), Listed: e.listed()})
	add(ops.Recovery, e.pledged())
	add(upgradeKind(o), !o.Ended())
	add(ops.Timing, e.times.Load().revision < timing)
	add(ops.Pause, members.Rules.Paused)
	return append(all, members.Running()...)
}

// mayStart returns a *fsm.RefusedError if another operation is in the way of an order.
func (e *env) mayStart(k ops.Kind) error {
	if err := e.operations().Start(k); err != nil {
		return refuse("%s", err)
	}
	return nil
}
