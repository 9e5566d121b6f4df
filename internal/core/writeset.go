package core

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// writeSets commits the write sets that plan.Copies decides.
type writeSets struct {
	life     upkeep.Life
	driver   *failover.Driver
	guard    *fencing.Guard
	cluster  *metadata.Cluster
	calls    *peers.Caller
	peers    *peers.Tracker
	proposer *route.Proposer

	copies  plan.Copies
	inquiry peers.Inquiry[protocol.Position]
}

// keep adjusts the write set until the node closes.
func (w *writeSets) keep() {
	w.life.Every(pace.Poll, "the change of the write quorum", w.adjust)()
	w.inquiry.Wait()
}

// ask returns the positions that nodes have told since the last round. It waits for near nodes only, because a dead
// one must not slow the rounds down. A question outlasts its round, since giving it up would close its connection.
func (w *writeSets) ask(nodes []protocol.NodeID) plan.Positions {
	began, open, positions := time.Now(), len(nodes), plan.Positions{}
	for _, id := range nodes {
		w.inquiry.Ask(w.life, id, w.calls.Distance(id), w.calls.Position)
	}
	if open == 0 {
		return positions
	}
	for o := range w.inquiry.Within(w.life, pace.Near.Echo()) {
		if o.Err == nil && began.Sub(o.Asked) < w.calls.Distance(o.Node).Answer() { // not one of an earlier primacy
			positions[o.Node] = o.Value
		}
		if !o.Asked.Before(began) {
			if open--; open == 0 {
				break
			}
		}
	}
	return positions
}

func (w *writeSets) adjust() error {
	v := w.cluster.View(w.driver)
	others, plans := w.copies.Watch(v)
	if !plans {
		return nil
	}
	positions := w.ask(others)
	v.Now, w.copies.Distance, w.copies.Silent = time.Now(), w.calls.Distance(others...), w.peers.Snapshot().SilentSince()
	for id := range positions { // its report may only be late after a partition
		delete(w.copies.Silent, id)
	}
	next := w.copies.Next(v, positions)
	// Without a lease, fewer copies acknowledge nothing either, and the nodes that are left out could not take over.
	if next.Equal(v.Rules.WriteSet) || !leased(w.guard, v.Epoch) {
		return nil
	}
	return w.replace(v, next)
}

// replace commits a write set that was planned in v.
func (w *writeSets) replace(v plan.View, to machine.WriteSet) (err error) {
	write := fsm.NoWriteSetCommand()
	if !to.Empty() {
		write, err = fsm.WriteSetCommand(fsm.WriteSet{Nodes: to.Nodes, Complete: to.Complete, Mark: w.cluster.Mark("")})
		if err != nil {
			return err
		}
	}
	return w.proposer.CommitHere(w.life, write, route.Entry{Holds: func(s *fsm.State) error {
		return v.MayCommit(metadata.LastFork(s), consensus.Rules(s).WriteSet)
	}})
}

// leased reports whether this node is the primary of epoch, with a lease that is valid now.
func leased(guard *fencing.Guard, epoch protocol.Epoch) bool { return guard.Check(epoch) == nil }
