package core

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
)

// operations lists the operations that run, and asks the table of package ops.
type operations struct {
	raft     *consensus.Consensus
	cluster  *metadata.Cluster
	peers    *peers.Tracker
	times    *atomic.Pointer[times]
	database failover.Database

	// For operators, on a primary:
	delays      sync.Map     // why changes of members have to wait, by node
	switchovers atomic.Int32 // the ordered ones that run or wait
}

// restarting reports whether this node restarts its database on an operator's order.
func (e *operations) restarting() bool {
	db, can := engine.As[engine.Restartable](e.database)
	return can && db.Restarting()
}

// backsUp reports whether a promotion of this node would abort a base backup.
func (e *operations) backsUp() bool {
	db, can := engine.As[engine.BackupSource](e.database)
	return can && db.BacksUp()
}

// slots returns how many replication slots would survive a promotion of this node.
func (e *operations) slots() int {
	if db, can := engine.As[engine.SlotKeeper](e.database); can {
		return db.FailoverSlots()
	}
	return 0
}

// running returns the operations that run, as far as this node knows.
func (e *operations) running() ops.Running { return e.runningIn(e.cluster.State()) }

func (e *operations) runningIn(s *fsm.State) (all ops.Running) {
	if e.raft.Raft() == nil { // the database may ask before the node has started
		return nil
	}
	add := func(k ops.Kind, runs bool) {
		if runs {
			all = append(all, ops.Operation{Kind: k})
		}
	}
	o := metadata.LastUpgrade(s)
	_, timing := s.Timing()
	members := storedMembers(s, plan.View{Voters: e.raft.Voters(), Listed: e.cluster.Listed()})
	add(ops.Recovery, e.cluster.Pledged())
	add(upgradeKind(o), !o.Ended())
	add(ops.Timing, e.times.Load().revision < timing)
	add(ops.Pause, members.Rules.Paused)
	others := e.peers.Snapshot()
	for _, id := range members.Listed {
		r, _ := others.Report(id)
		if r.Restarting || id == e.cluster.Local && e.restarting() {
			all = append(all, ops.Operation{Kind: ops.ServerRestart, Node: id})
		}
		if r.Database != nil && r.Database.Copy != nil {
			all = append(all, ops.Operation{Kind: ops.Recopy, Node: id})
		}
	}
	return append(all, members.Running()...)
}

// mayStart returns a *fsm.RefusedError if another operation is in the way of an order.
func (e *operations) mayStart(k ops.Kind) error {
	if err := e.running().Start(k); err != nil {
		return route.Refuse("%s", err)
	}
	return nil
}

// ofDatabase returns how far this node's database has got with its orders.
func (e *operations) ofDatabase() []ops.Progress {
	if db, tells := engine.As[engine.Progressing](e.database); tells {
		return db.Progress()
	}
	return nil
}

// ofPrimary returns what changes of members and handovers wait for. Only the primary knows that.
func (e *operations) ofPrimary(t succession.Table, own peers.Readiness) (all []ops.Progress) {
	for _, o := range t.Running {
		if why, waits := e.delays.Load(o.Node); waits && (o.Kind == ops.Members || o.Kind == ops.Vote) {
			all = append(all, ops.Progress{Operation: o, Waiting: fmt.Sprint(why)})
		}
	}
	switch held, is := t.Held(); {
	case own.Handover != "":
	case e.switchovers.Load() > 0:
		all = append(all, ops.Progress{Operation: ops.Operation{Kind: ops.Switchover}, Step: ops.Queued,
			Waiting: t.Awaited(own.Ordered.To)})
	case is && own.Postponed == "":
		all = append(all, held)
	}
	return all
}
