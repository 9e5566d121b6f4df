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
	"github.com/aiondb/aiondb-ha/internal/custody"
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
	r.commit(factCommand(recoveryKey, custody.Recovery{Epoch: epoch, From: at}))
	r.third.position.Store(&protocol.Position{Timeline: at.Timeline, LSN: at.LSN + 1})
	r.third.ledger.noteFollowed(at.Timeline)
	time.Sleep(time.Second)
	return db, failover.Demotion{Epoch: epoch, Primary: r.primary.id, Established: true}
}

// A former primary has usually crashed, and tells its position only after a replay. Its engine would rewind it then.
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
		h.env.cfg.KeepState = func(write func(io.Writer) error) (string, error) {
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

func TestRecoveryNeedsEveryNodeThatRuns(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.stop()
		older := r.replica.Roster.introduction()
		r.replica.stop()
		r.replica.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			if request, _ := m.(protocol.ForwardRequest); request.Kind != protocol.ForwardIntroduce {
				return nil, errInjected
			}
			return introductions{r.replica.id: older}.Call(r.Context(), r.replica.id, m)
		})))
		time.Sleep(5 * time.Second)
		_, err := r.third.Recoverer.Recover(r.Context(),
			RecoveryOrder{Confirm: true, Alone: true, Lost: ids{r.primary.id, r.replica.id}})
		r.refused(err, "upgrade it")
	})
}

// A pledge holds across a restart. The floor does not suffice, because the old cluster may have a later term.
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

// A snapshot can be older than the return of a node, which may lead by now.
func TestLostNodeIsHeardWhenItHasReturned(t *testing.T) {
	inRig(t, func(r *rig) {
		recovered := func(h *host) {
			r.must(h.env.dir.amend(func(i *Identity) { i.Recovery = custody.Recovery{Node: 1, Epoch: 1004, Index: 9999} }))
		}
		recovered(r.replica)
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.third.id, Removed: true, Lost: 1004}))
		for _, returned := range []bool{false, true} {
			if r.replica.Roster.introduce(r.Context(), time.Second); r.replica.Roster.removed(r.third.id) == returned {
				r.Errorf("the node has returned: %v, and counts as removed: %[1]v", returned)
			}
			recovered(r.third)
		}
	})
}
