package core

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// holds gives the node's database other contents, and waits until the node has read them.
func (h *host) holds(contents failover.Contents, at protocol.Position) {
	h.contents.Store(&contents)
	h.position.Store(&at)
	time.Sleep(time.Second)
}

var foreignData = failover.Contents{Foreign: "promoted by hand"}

// grantsBallots makes the node grant each ballot, without a promise.
func (h *host) grantsBallots() {
	h.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
		if _, is := m.(protocol.BallotRequest); is {
			at, err := h.Position(context.Background())
			return protocol.BallotAnswer{Refusal: protocol.BallotGranted, Position: at}, err
		}
		return h.HandleMessage(context.Background(), h.id, m)
	})))
}

func TestUnfitDatabaseCountsNowhere(t *testing.T) {
	for why, contents := range map[string]failover.Contents{"promoted by hand": foreignData, "lacks writes": {}} {
		inRig(t, func(r *rig) {
			ctx, h, at := r.Context(), r.third, *r.end.Load()
			next, ballot := at.Timeline+1, protocol.BallotRequest{Epoch: at.Timeline + 1, Position: at}
			at.LSN--
			h.holds(contents, at)
			_, err := h.inspector.Candidate(ctx, next, at)
			r.refused(err, why)
			r.refused(h.inspector.Fork(ctx, protocol.Fork{Epoch: next, NodeID: h.id, Parent: at.Timeline, LSN: at.LSN}), why)
			h.grantsBallots()
			_, err = r.replica.inspector.Call(ctx, h.id, ballot)
			r.refused(err, why)
		})
	}
}

//test:long
func TestUnfitNodeAdvisesAPermitForAnother(t *testing.T) {
	inRig(t, func(r *rig) {
		h, at := r.third, *r.end.Load()
		at.LSN--
		h.holds(failover.Contents{}, at)
		_, err := h.inspector.Candidate(r.Context(), at.Timeline+1, at)
		r.refused(err, "that one has the most data")
		r.primary.stop()
		time.Sleep(time.Minute)
		r.must(h.Reports.Refresh(r.Context(), r.replica.id))
		h.Custodian.judge()
		r.refused(errors.New(h.Custodian.Trouble(h.id)), "that one has the most data")
	})
}

func TestNoPermitIsAdvisedBesideAPrimary(t *testing.T) {
	inRig(t, func(r *rig) {
		h, at := r.third, *r.end.Load()
		at.LSN--
		h.holds(failover.Contents{}, at)
		_, err := h.ledger.ReadPosition(r.Context())
		r.must(err)
		h.Custodian.judge()
		f := h.Custodian.finding(h.id)
		if !strings.HasSuffix(f.Text, "from the primary, node "+r.primary.id.String()) || !strings.HasPrefix(f.Next, "wait") {
			t.Errorf("the finding is %+v", f)
		}
	})
}

// A node that has just started lacks entries, and has not heard of the leader yet.
//
//test:long
func TestOnlyALastingLackOfEntriesAdvisesARecovery(t *testing.T) {
	inRig(t, func(r *rig) {
		h := r.third
		r.primary.stop()
		r.replica.stop()
		time.Sleep(time.Minute)
		ahead := h.Roster.introduction()
		ahead.Custody.Committed += 1000
		h.ledger.Learn(ahead)
		for _, advice := range []string{awaitLeader, "help recover"} {
			h.Custodian.judge()
			r.refused(errors.New(h.Custodian.Trouble(h.id)), advice)
			time.Sleep(time.Minute)
		}
	})
}

func TestForkChecksItsVotersAgain(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, c, at := r.Context(), r.primary.inspector, *r.end.Load()
		fork := protocol.Fork{Epoch: at.Timeline + 1, NodeID: r.primary.id, Parent: at.Timeline, LSN: at.LSN}
		_, err := c.Candidate(ctx, fork.Epoch, at)
		r.must(err)
		r.third.grantsBallots()
		_, err = c.Call(ctx, r.third.id, protocol.BallotRequest{Epoch: fork.Epoch, Position: at})
		r.must(err)
		at.LSN++
		remembers := r.replica.Roster.introduction()
		remembers.Custody.Marks[r.third.id] = custody.Mark{Position: at}
		r.primary.ledger.Learn(remembers)
		r.refused(c.Fork(ctx, fork), "lacks writes")
	})
}

func TestFirstPrimaryHearsEveryDatabase(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.stop()
		r.replica.memo, r.replica.config.Others = ledger.Memo{}, func() ids { return nil }
		r.replica.position.Store(&protocol.Position{})
		r.must(r.replica.start())
		_, err := r.replica.inspector.Candidate(r.Context(), 1, protocol.Position{})
		r.refused(err, "have not said")
	})
}

func TestForeignDataNeitherFollowsNorKeepsUp(t *testing.T) {
	inRig(t, func(r *rig) {
		h, foreign := r.third, protocol.Position{Timeline: 77, LSN: 99}
		h.holds(failover.Contents{}, foreign)
		r.refused(h.inspector.Follow(r.Context(), failover.Demotion{Primary: r.primary.id}), "not the cluster's")
		if at := r.primary.calls.Positions(r.Context(), time.Second, h.id)[h.id]; at.LSN != 0 {
			r.Errorf("it reports the position %v", at)
		}
		if h.Roster.introduction().Custody.Marks[h.id].Position == foreign {
			r.Error("it has confirmed that position")
		}
	})
}

func TestAdviceCountsDataInMaintenance(t *testing.T) {
	for advice, at := range map[string]protocol.Position{
		"node discard": {Timeline: 77, LSN: 99}, "that one has the most data": {},
	} {
		inRig(t, func(r *rig) {
			r.exchange()
			for _, h := range []*host{r.replica, r.primary} {
				r.commit(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: h.id}))
			}
			r.third.holds(failover.Contents{}, at)
			_, err := r.third.inspector.Candidate(r.Context(), 99, at)
			r.refused(err, advice)
		})
	}
}

func TestNodeRemembersWhatItHasConfirmed(t *testing.T) {
	for _, by := range []string{"its memo", "another node"} {
		inRig(t, func(r *rig) {
			h, at := r.third, *r.end.Load()
			if by == "its memo" {
				r.must(h.ledger.Save(func(*ledger.Memo) {}))
				h.config.Others = func() ids { return nil }
			} else {
				r.replica.peers.AskAll(r.Context(), time.Second)
			}
			h.stop()
			h.position.Store(&protocol.Position{})
			r.must(h.start())
			if got := h.Roster.introduction().Custody.Marks[h.id].Position; got != at || h.ledger.Committed() == 0 {
				r.Errorf("by %s: position %v, want %v; committed %d", by, got, at, h.ledger.Committed())
			}
			_, wire := raft.NewInmemTransport("")
			wire.Connect("", h.wire)
			r.refused(wire.RequestVote("", "", new(raft.RequestVoteRequest), new(raft.RequestVoteResponse)), "committed")
		})
	}
}

func TestNodesOfAnotherClusterAreStrangers(t *testing.T) {
	inRig(t, func(r *rig) {
		stranger := r.replica.Roster.introduction()
		stranger.Cluster, stranger.Custody.Committed = "other", 999
		if r.third.ledger.Learn(stranger); r.third.ledger.Committed() == 999 {
			r.Error("it has learned from a stranger")
		}
		for _, h := range []*host{r.primary, r.replica, r.blank} {
			h.says(stranger)
		}
		_, err := r.third.peers.Ask(r.Context(), r.replica.id)
		r.refused(err, "another cluster")
		r.refused(r.third.heartbeat(r.replica), "removed")
		r.refused(r.third.start(), "another cluster")
	})
	inRig(t, func(r *rig) {
		r.primary.peers.AskAll(r.Context(), time.Second)
		r.commit(metadata.Command(metadata.ClusterKey, "other"))
		r.must(r.third.Custodian.settleCluster())
		r.refused(r.third.heartbeat(r.primary), "does not take part")
	})
}

func TestExpectedNodeFoundsNoCluster(t *testing.T) {
	inRig(t, func(r *rig) {
		r.blank.stop()
		r.blank.twin, r.blank.config.Nodes = true, []string{"n4:1"}
		r.must(r.blank.start())
		if r.blank.Waiting() == "" {
			r.Error("it has begun a cluster of its own")
		}
	})
}

func TestCopiedDirectoryStops(t *testing.T) {
	inRig(t, func(r *rig) {
		copied := r.third.memo
		r.must(r.third.start())
		r.replica.peers.AskAll(r.Context(), time.Second)
		r.third.memo = copied
		r.refused(r.third.start(), "old copy")
	})
	for _, reachable := range []bool{true, false} {
		inRig(t, func(r *rig) {
			h := r.third
			h.twin, h.config.Address = true, "elsewhere:1"
			if reachable {
				r.refused(h.start(), "clone")
				return
			}
			var connected atomic.Bool
			h.config.Others = func() ids { return map[bool]ids{true: {r.replica.id}}[connected.Load()] }
			r.must(h.start())
			connected.Store(true)
			h.tasks.Go(h.exchange)
			time.Sleep(time.Second)
			r.refused(errors.New(h.Waiting()), "clone")
		})
	}
}

func TestLaterRecoveryWins(t *testing.T) {
	inRig(t, func(r *rig) {
		recovery := custody.Recovery{Node: r.replica.id, At: time.Now(), Index: 999}
		r.must(r.replica.dir.Amend(func(i *Identity) { i.Recovery = recovery }))
		r.refused(r.third.membership.dismissed(r.third.peers.AskAll(r.Context(), time.Second)), "removed")
		lost := r.primary.Roster.introduction()
		lost.Seats[r.replica.id] = directory.Seat{Revision: 9999}
		r.must(r.replica.membership.dismissed(map[protocol.NodeID]peers.Introduction{r.primary.id: lost}))

		_, err := remains.Survey{Node: 1}.Ask(r.Context(), r.blank, 1, map[protocol.NodeID]custody.View{})
		r.refused(err, "a copy")
	})
}

func TestPermitCoversWhatTheOperatorSaw(t *testing.T) {
	inRig(t, func(r *rig) {
		h, at := r.third, *r.end.Load()
		r.refused(h.Orders.Permit(r.Context(), h.id, fsm.Mark{}), "is primary")
		r.refused(h.Orders.Permit(r.Context(), 4, fsm.Mark{}), "not a voter")
		for name, p := range map[string]fsm.Permit{
			"valid":         {After: at.Timeline, Position: at},
			"expired":       {After: at.Timeline, Position: at, Expires: time.Now()},
			"for more data": {After: at.Timeline, Position: protocol.Position{Timeline: at.Timeline, LSN: at.LSN + 1}},
		} {
			p.NodeID = h.id
			r.commit(fsm.PermitCommand(p))
			if got := (driverCluster{h.id, h.cluster, h.ledger}).Rules().Permit; (got.Node == h.id) != (name == "valid") {
				r.Errorf("%s: the driver gets %+v", name, got)
			}
		}
		r.commit(fsm.PermitCommand(fsm.Permit{NodeID: h.id, After: at.Timeline - 1}))
		if p := h.Orders.PendingPermit(); p != nil {
			r.Errorf("%+v is in force after a later promotion", p)
		}
	})
}

func TestDiscardTakesOnlyWhatWasOrdered(t *testing.T) {
	inRig(t, func(r *rig) {
		h, at, later := r.third, *r.end.Load(), time.Now().Add(time.Hour)
		r.refused(r.primary.Orders.Discard(r.Context(), h.id, fsm.Mark{}), "nothing is discarded")
		after := func(what string, order discardOrder, want int) {
			r.commit(metadata.Command(metadata.NumberedKey(metadata.DiscardPrefix, h.id), order))
			if what == "cut off" {
				r.primary.says(peers.Introduction{})
			}
			if _ = h.Orders.discard(); h.discards != want {
				r.Fatalf("%s: %d discards, want %d", what, h.discards, want)
			}
		}
		after("the cluster's data", discardOrder{Position: at, Expires: later}, 0)
		h.holds(foreignData, at)
		after("another database", discardOrder{Database: "x", Position: at, Expires: later}, 0)
		after("another position", discardOrder{Expires: later}, 0)
		after("expired", discardOrder{Position: at}, 0)
		after("valid", discardOrder{Position: at, Expires: later}, 1)
		after("cut off", discardOrder{Position: at, Expires: later}, 1)
	})
}

func TestDiscardKeepsTheLastCopy(t *testing.T) {
	inRig(t, func(r *rig) {
		ahead := *r.end.Load()
		ahead.LSN++
		r.third.ledger.Confirm(ahead)
		r.third.holds(failover.Contents{Foreign: "promoted by hand"}, ahead)
		r.refused(r.primary.Orders.Discard(r.Context(), r.third.id, fsm.Mark{}), "their last copy")
	})
}

func TestAnotherDatabaseIsKnownAtOnce(t *testing.T) {
	inRig(t, func(r *rig) {
		at := *r.end.Load()
		r.commit(metadata.DatabaseCommand(at.Timeline, custody.Database{ID: "a"}))
		for _, id := range []string{"a", "b"} {
			r.third.holds(failover.Contents{ID: id}, at)
			if got := r.third.Custodian.HasAnotherDatabase(); got != (id == "b") {
				r.Errorf("database %s: %v", id, got)
			}
		}
	})
}

// PostgreSQL reports no position for data that somebody has upgraded by hand.
//
//test:long
func TestForeignDataWithoutAPositionUsesUpNoEpochs(t *testing.T) {
	inRig(t, func(r *rig) {
		for _, h := range []*host{r.replica, r.third} {
			h.unread.Store(true)
			h.holds(foreignData, protocol.Position{})
		}
		r.primary.stop()
		time.Sleep(5 * time.Second)
		_, before := r.third.inspector.raft.Leader()
		time.Sleep(time.Minute)
		leader, term := r.third.inspector.raft.Leader()
		if leader == protocol.NoNode || term != before {
			t.Fatalf("in a minute, the term has gone from %d to %d, and node %d leads", before, term, leader)
		}
		r.third.Custodian.judge()
		r.refused(errors.New(r.third.Custodian.Trouble(r.third.id)), "let a new cluster adopt")
	})
}

func TestEmptiedNodeSaysWhyNoPrimaryIsElected(t *testing.T) {
	inRig(t, func(r *rig) {
		trouble := func() string {
			time.Sleep(10 * time.Second)
			r.third.Custodian.judge()
			return r.third.Custodian.Trouble(r.third.id)
		}
		r.third.emptied.Store(true)
		if why := trouble(); why != "" {
			t.Errorf("beside a primary: %s", why)
		}
		r.primary.stop()
		r.refused(errors.New(trouble()), "and run `aiondb-ha recover`")
	})
}
