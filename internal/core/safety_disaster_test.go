package core

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rewinder is the database of a host that can keep a copy, and whose position can be unknown.
type rewinder struct {
	*host
	starts, fails atomic.Bool
	copies        atomic.Int32
}

func (db *rewinder) Position(ctx context.Context) (protocol.Position, error) {
	if db.starts.Load() {
		return protocol.Position{}, failover.ErrStarting
	}
	return db.host.Position(ctx)
}

func (db *rewinder) KeepCopy(context.Context) error {
	if db.fails.Load() {
		return errInjected
	}
	db.copies.Add(1)
	return nil
}

// leftOut gives the third node a write that a recovery has left out, and returns the order to follow the next primary.
func (r *rig) leftOut() (*rewinder, failover.Demotion) {
	db, at := &rewinder{host: r.third}, *r.end.Load()
	for _, h := range r.hosts {
		h.contents.Store(&failover.Contents{ID: "a"})
	}
	time.Sleep(time.Second)
	r.must(r.primary.inspector.commitDatabase())
	r.third.position.Store(&protocol.Position{Timeline: at.Timeline, LSN: at.LSN})
	r.third.config.Database = db
	r.must(r.third.start())
	time.Sleep(2 * time.Second)
	r.must(r.primary.Handovers.Switchover(r.Context(), r.replica.id))
	r.primary, r.replica = r.replica, r.primary
	time.Sleep(2 * time.Second)
	epoch := r.primary.Driver.Status().Epoch
	r.commit(metadata.Command(metadata.RecoveryKey, custody.Recovery{Epoch: epoch, From: at}))
	r.third.position.Store(&protocol.Position{Timeline: at.Timeline, LSN: at.LSN + 1})
	r.third.ledger.NoteFollowed(at.Timeline)
	time.Sleep(time.Second)
	return db, failover.Demotion{Epoch: epoch, Primary: r.primary.id, Established: true}
}

// A former primary has usually crashed, and tells its position only after a replay. Its engine would rewind it then.
//
//test:long
func TestLeftOutWritesNeedACopyBeforeTheRewind(t *testing.T) {
	for _, crashed := range []bool{false, true} {
		inRig(t, func(r *rig) {
			db, next := r.leftOut()
			h := r.third
			db.starts.Store(crashed)
			time.Sleep(time.Second)
			r.refused(h.inspector.Follow(r.Context(), next), "a recovery has")
			r.must(r.primary.Orders.Discard(r.Context(), h.id, fsm.Mark{}))
			time.Sleep(time.Second)
			r.must(h.Orders.discard())
			if r.must(h.inspector.Follow(r.Context(), next)); db.copies.Load() != 1 || h.discards != 0 {
				r.Errorf("%d copies and %d discards, want one copy", db.copies.Load(), h.discards)
			}
			r.refused(r.primary.Orders.Discard(r.Context(), h.id, fsm.Mark{}), "nothing is discarded")

			// The order has ended with the rewind, so the same data is protected again.
			kept := h.position.Swap(nil)
			db.starts.Store(false)
			time.Sleep(time.Second)
			h.position.Store(kept)
			time.Sleep(time.Second)
			r.refused(h.inspector.Follow(r.Context(), next), "a recovery has")
		})
	}
}

func TestDataWithoutACopyIsSetAside(t *testing.T) {
	inRig(t, func(r *rig) {
		db, next := r.leftOut()
		db.fails.Store(true)
		r.must(r.primary.Orders.Discard(r.Context(), r.third.id, fsm.Mark{}))
		time.Sleep(time.Second)
		r.must(r.third.Orders.discard())
		if r.refused(r.third.inspector.Follow(r.Context(), next), "a recovery has"); r.third.discards != 1 {
			r.Errorf("%d discards, want one", r.third.discards)
		}
	})
}

// A lost node stops at once, but lets the recovered cluster replace its state only when it has a backup of that.
func TestLostNodeKeepsItsState(t *testing.T) {
	inRig(t, func(r *rig) {
		h, full, kept := r.primary, true, false
		h.cfg.KeepState = func(write func(io.Writer) error) (string, error) {
			if full {
				return "", errInjected
			}
			kept = true
			return "", write(io.Discard)
		}
		epoch, p := h.Driver.Status().Epoch, custody.Pledge{Epoch: 1004, Index: 9999}
		r.must(h.Recoverer.comeBack(p))
		r.refused(errors.New(h.Recoverer.Awaits()), errInjected.Error())
		if h.Guard.Check(epoch) == nil || h.config.Floor.Current().Epoch != p.Epoch || h.Roster.introduction().Pledged == p {
			r.Error("without a backup, the node must stop, and must not ask for its seat")
		}
		full = false
		if r.must(h.Recoverer.comeBack(p)); !kept || h.identity.Pledged != p {
			r.Errorf("kept: %v, pledged to %+v", kept, h.identity.Pledged)
		}
	})
}

func TestSecondOrderLeavesARecoveryAlone(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.stop()
		r.replica.stop()
		time.Sleep(5 * time.Second)
		at, order := r.third.Recoverer, RecoveryOrder{Confirm: true, Alone: true, Lost: ids{r.primary.id, r.replica.id}}
		at.pledging <- struct{}{} // holds each order before its first pledge
		results := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := at.Recover(r.Context(), order)
				results <- err
			}()
		}
		time.Sleep(5 * time.Second)
		<-at.pledging
		second, first := <-results, <-results
		r.refused(second, "is carrying out another recovery")
		r.must(first)
	})
}

func TestRecoveryNeedsEveryNodeThatRuns(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.stop()
		older := r.replica.Roster.introduction()
		r.replica.stop()
		r.replica.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			if request, _ := m.(protocol.ForwardRequest); request.Kind != protocol.ForwardIntroduce {
				return nil, errInjected
			}
			return introduces(older)
		})))
		time.Sleep(5 * time.Second)
		_, err := r.third.Recoverer.Recover(r.Context(),
			RecoveryOrder{Confirm: true, Alone: true, Lost: ids{r.primary.id, r.replica.id}})
		r.refused(err, "upgrade it")
	})
}

// A pledge holds across a restart. The floor does not suffice, because the old cluster may have a later term.
//
//test:long
func TestPledgedNodeTakesNoPart(t *testing.T) {
	inRig(t, func(r *rig) {
		h := r.third
		r.must(h.Recoverer.comeBack(custody.Pledge{Epoch: 1004, Index: 9999}))
		r.must(h.start())
		_, err := h.HandleMessage(r.Context(), r.primary.id, protocol.BallotRequest{Epoch: 2000, CandidateID: r.primary.id})
		r.refused(err, ErrNotJoined.Error())
		_, err = h.inspector.Candidate(r.Context(), 2000, *r.end.Load())
		r.refused(err, "recovery")
		epoch := r.primary.Driver.Status().Epoch
		if time.Sleep(time.Minute); r.primary.Guard.Check(epoch) != nil {
			r.Error("the node has passed the epoch of the recovery on to its old cluster")
		}
	})
}

// The followers of a pledged leader may not have heard of the recovery. It must not keep them in the old cluster.
func TestPledgedLeaderSendsNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		h := r.primary
		r.must(h.Recoverer.storePledge(custody.Pledge{Epoch: 1004, Index: 9999}))
		if h.Consensus.Raft().Barrier(time.Second).Error() == nil {
			r.Error("a majority has got an entry of the pledged node")
		}
	})
}

// A snapshot can be older than the return of a node, which may lead by now.
func TestLostNodeIsHeardWhenItHasReturned(t *testing.T) {
	inRig(t, func(r *rig) {
		recovered := func(h *host) {
			r.must(h.dir.Amend(func(i *Identity) { i.Recovery = custody.Recovery{Node: 1, Epoch: 1004, Index: 9999} }))
		}
		recovered(r.replica)
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.third.id, Removed: true, Lost: 1004}))
		for _, returned := range []bool{false, true} {
			if r.replica.peers.AskAll(r.Context(), time.Second); r.replica.peers.Removed(r.third.id) == returned {
				r.Errorf("the node has returned: %v, and counts as removed: %[1]v", returned)
			}
			recovered(r.third)
		}
	})
}

// duringUpgrade loses all nodes but the third, which has a database, when an upgrade from "a" to "b" is in a phase.
func (r *rig) duringUpgrade(phase upgrade.Phase, has string) RecoveryOrder {
	for _, h := range r.hosts {
		h.contents.Store(&failover.Contents{ID: "a"})
	}
	time.Sleep(time.Second)
	r.must(r.primary.inspector.commitDatabase())
	epoch := r.primary.Driver.Status().Epoch
	r.commit(metadata.Command(metadata.UpgradeKey, upgrade.Order{ID: 1, Request: upgrade.Request{Version: 18},
		Phase:  phase,
		Source: r.primary.id, Epoch: epoch, Old: "a", New: "b", End: *r.end.Load()}))
	if phase == upgrade.Done {
		r.commit(metadata.DatabaseCommand(epoch, custody.Database{ID: "b"}))
	}
	r.third.contents.Store(&failover.Contents{ID: has})
	r.primary.stop()
	r.replica.stop()
	time.Sleep(5 * time.Second)
	return RecoveryOrder{Confirm: true, Alone: true, Lost: ids{r.primary.id, r.replica.id}}
}

// Both forms of a recovery go on with the version that the remaining node has. No task of the upgrade is left that
// would replace its data.
//
//test:long
func TestRecoveryDuringAnUpgrade(t *testing.T) {
	for _, c := range []struct {
		phase, want upgrade.Phase
		has         string
	}{
		{upgrade.Rehearsing, upgrade.WentBack, "a"}, {upgrade.Converting, upgrade.WentBack, "a"},
		{upgrade.Switched, upgrade.WentBack, "a"}, {upgrade.Done, upgrade.WentBack, "a"},
		{upgrade.Switched, upgrade.Switched, "b"}, {upgrade.Done, upgrade.Done, "b"},
	} {
		for _, stopped := range []bool{false, true} {
			inRig(t, func(r *rig) {
				h, order := r.third, r.duringUpgrade(c.phase, c.has)
				if c.has == "b" {
					r.end.Store(&protocol.Position{Timeline: r.end.Load().Timeline, LSN: r.end.Load().LSN + 1})
				}
				if stopped {
					remains := h.remains()
					remains.Position = *r.end.Load()
					s, err := remains.Survey()
					r.must(err)
					r.must(errors.Join(remains.Recover(s, fsm.Mark{At: time.Now()}), h.start()))
				} else if done, err := h.Recoverer.Recover(r.Context(), order); err != nil ||
					(done.Undone == 18) != (c.has == "a") {
					r.Errorf("%+v: the recovery takes version %d back: %v", c, done.Undone, err)
				}
				time.Sleep(10 * time.Second)
				f, _, _ := h.ledger.Facts(metadata.AllEpochs)
				if phase, status := h.Upgrades.Last().Phase, h.Driver.Status(); phase != c.want || f.Database.ID != c.has ||
					status.Role != protocol.RolePrimary {
					r.Errorf("%+v, stopped: %v: the phase is %s, with %+v and %+v", c, stopped, phase, f.Database, status)
				}
			})
		}
	}
}

// tasks is an upgrade.Engine.
type tasks func(context.Context)

func (do tasks) Upgrade(ctx context.Context, _ upgrade.Task, _ upgrade.Order) (upgrade.Result, error) {
	do(ctx)
	return upgrade.Result{}, nil
}

// A recovery that has planned with the old version must not find the new one afterwards.
func TestPledgeHaltsTheUpgrade(t *testing.T) {
	inRig(t, func(r *rig) {
		h, order := r.third, r.duringUpgrade(upgrade.Switched, "a")
		h.Upgrades.sealed.Store(true)
		_, err := h.Recoverer.Recover(r.Context(), order)
		r.refused(err, "restart that node")
		h.Upgrades.sealed.Store(false)

		h.Upgrades.db = tasks(func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(time.Second) // an exchange of directories cannot be interrupted
			h.contents.Store(&failover.Contents{ID: "b"})
		})
		h.Upgrades.start(upgrade.Switch, h.Upgrades.Last())
		time.Sleep(time.Second)
		if done, err := h.Recoverer.Recover(r.Context(), order); err != nil || done.Undone != 0 {
			r.Errorf("the node has the new version by now, and the recovery takes version %d back: %v", done.Undone, err)
		}

		h.Upgrades.db = tasks(func(context.Context) { r.Error("a pledged node has begun a task") })
		h.dir.Pledging.Store(custody.Pledge{Epoch: 9999, Index: 1 << 40})
		h.Upgrades.start(upgrade.Switch, h.Upgrades.Last())
		<-h.Upgrades.job.done
	})
}

// A lost node has finished in the old cluster. The state of the recovery has the same order without its report.
func TestRecoveryRepeatsATaskOfTheUpgrade(t *testing.T) {
	inRig(t, func(r *rig) {
		u := r.third.Upgrades
		u.db = tasks(func(context.Context) {})
		for _, recovered := range []bool{false, true} {
			if recovered {
				r.commit(metadata.Command(metadata.RecoveryKey, custody.Recovery{Epoch: r.primary.Driver.Status().Epoch}))
			}
			r.commit(metadata.Command(metadata.UpgradeKey, upgrade.Order{ID: 1, Phase: upgrade.WentBack,
				Nodes: []upgrade.Node{{ID: r.third.id, Stage: upgrade.Waiting}}}))
			for range 3 {
				time.Sleep(time.Second)
				_, err := u.round()
				r.must(err)
			}
			if stage := u.Last().Nodes[0].Stage; stage != upgrade.Finished {
				r.Errorf("recovered: %v; the node is at the stage %q", recovered, stage)
			}
		}
	})
}

// consumed is a database with a logical slot.
type consumed struct {
	*host
	forcedAfter func() protocol.Epoch
}

func (*consumed) LogicalSlots() []string { return []string{"changes"} }

func (db *consumed) UseForcedAfter(epoch func() protocol.Epoch) { db.forcedAfter = epoch }

func TestEngineLearnsOfAnAcceptedLoss(t *testing.T) {
	inRig(t, func(r *rig) {
		db := &consumed{host: r.third}
		r.third.config.Database = db
		r.must(r.third.start())
		for lossless, want := range map[bool]protocol.Epoch{false: 77, true: 0} {
			r.commit(fsm.PermitCommand(fsm.Permit{NodeID: r.replica.id, After: 77, Lossless: lossless}))
			time.Sleep(2 * time.Second)
			if got := db.forcedAfter(); got != want {
				r.Errorf("the engine takes a loss after epoch %d for accepted, want %d", got, want)
			}
		}
		if has, err := r.third.Recoverer.remnant(); len(has.Slots) != 1 {
			r.Errorf("a recovery learns of the slots %q: %v", has.Slots, err)
		}
	})
}
