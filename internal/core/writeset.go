package core

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
)

// writeSets commits the write sets that plan.Copies decides.
type writeSets struct {
	*env
	proposer *proposer
	copies   plan.Copies
}

func (w *writeSets) adjust() error {
	v := w.view()
	others, plans := w.copies.Watch(v)
	if !plans {
		return nil
	}
	positions := w.positions(w.life, pace.Near.Echo(), others...)
	v.Now = time.Now()
	next := w.copies.Next(v, positions)
	// Without a lease, fewer copies acknowledge nothing either, and the nodes that are left out could not take over.
	if next.Equal(v.Rules.WriteSet) || !w.leased(v.Epoch) {
		return nil
	}
	return w.replace(v, next)
}

// replace commits a write set that was planned in v.
func (w *writeSets) replace(v plan.View, to machine.WriteSet) (err error) {
	write := fsm.NoWriteSetCommand()
	if !to.Empty() {
		write, err = fsm.WriteSetCommand(fsm.WriteSet{Nodes: to.Nodes, Complete: to.Complete, Mark: w.mark("")})
		if err != nil {
			return err
		}
	}
	return w.proposer.commitHere(w.life, write, entry{holds: func(s *fsm.State) error {
		return v.MayCommit(lastFork(s), consensus.Rules(s).WriteSet)
	}})
}
