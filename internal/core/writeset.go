package core

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// writeSets commits the write sets that plan.Copies decides.
type writeSets struct {
	*env
	proposer *proposer
	roster   *Roster
	copies   plan.Copies
	inquiry  inquiry[protocol.Position]
}

// keep adjusts the write set until the node closes.
func (w *writeSets) keep() {
	w.every(pace.Poll, "the change of the write quorum", w.adjust)()
	w.inquiry.wait()
}

// ask returns the positions that nodes have told since the last round. It waits for near nodes only, because a dead
// one must not slow the rounds down. A question outlasts its round, since giving it up would close its connection.
func (w *writeSets) ask(nodes []protocol.NodeID) plan.Positions {
	began, open, positions := time.Now(), len(nodes), plan.Positions{}
	for _, id := range nodes {
		w.inquiry.ask(w.life, id, w.distance(id), w.position)
	}
	if open == 0 {
		return positions
	}
	for o := range w.inquiry.within(w.life, pace.Near.Echo()) {
		if o.err == nil && began.Sub(o.asked) < w.distance(o.node).Answer() { // not one of an earlier primacy
			positions[o.node] = o.answer
		}
		if !o.asked.Before(began) {
			if open--; open == 0 {
				break
			}
		}
	}
	return positions
}

func (w *writeSets) adjust() error {
	v := w.view()
	others, plans := w.copies.Watch(v)
	if !plans {
		return nil
	}
	positions := w.ask(others)
	v.Now, w.copies.Distance, w.copies.Silent = time.Now(), w.distance(others...), w.roster.silentSince()
	for id := range positions { // its report may only be late after a partition
		delete(w.copies.Silent, id)
	}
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
