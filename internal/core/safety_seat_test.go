package core

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestSeatFromTheLostSideIsGivenUp(t *testing.T) {
	for _, seatedFirst := range []bool{false, true} {
		inRig(t, func(r *rig) {
			lost, recovered := r.replica.Roster.introduction(), r.third.Roster.introduction()
			lost.Seats[4] = directory.Seat{Identity: "4", Revision: 9}
			recovered.Seats[4] = directory.Seat{Identity: "another directory", Revision: 10000}
			recovered.Recovery = custody.Recovery{Node: r.third.id, Epoch: 1004, Index: 9999}
			if r.replica.says(lost); !seatedFirst {
				r.third.says(recovered)
			}
			r.blank.tasks.Go(r.blank.membership.join)
			time.Sleep(time.Second)
			if seated := r.blank.dir.Own().Since > 0; seated != seatedFirst {
				r.Errorf("it has taken the seat: %v", seated)
			}
			r.third.says(recovered)
			time.Sleep(time.Second)
			r.refused(r.blank.heartbeat(r.third), "does not take part")
			if why := r.blank.Waiting(); !strings.Contains(why, ErrReplaced.Error()) {
				r.Errorf("it waits because %s", why)
			}
			if !seatedFirst {
				recovered.Seats = map[protocol.NodeID]directory.Seat{4: {Identity: "4", Revision: 10001}}
				r.third.says(recovered)
				time.Sleep(time.Second)
				r.must(r.blank.heartbeat(r.primary))
			}
		})
	}
}

// No introduction has told the node yet.
func TestNodeWhoseOwnStateReplacesItAnswersNobody(t *testing.T) {
	inRig(t, func(r *rig) {
		r.must(r.third.heartbeat(r.primary))
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.third.id, Identity: "successor", Address: "elsewhere:1",
			Removed: true}))
		r.refused(r.third.heartbeat(r.primary), "removed")
		_, err := r.primary.Call(r.Context(), r.third.id, r.primary.Driver.Heartbeat())
		r.refused(err, "does not take part")
	})
}

func TestLeapOfTheTermNeedsAnIntroduction(t *testing.T) {
	inRig(t, func(r *rig) {
		const term, unknown = 1005, 9
		h := r.third
		r.must(h.dir.Amend(func(i *Identity) { i.Since = 9 }))
		ask := func(candidate protocol.NodeID) (vote, ballot error) {
			_, wire := raft.NewInmemTransport("")
			wire.Connect("", h.wire)
			header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate.String())}
			vote = wire.RequestVote("", "", &raft.RequestVoteRequest{Term: term, LastLogIndex: 10000, RPCHeader: header},
				new(raft.RequestVoteResponse))
			_, ballot = h.HandleMessage(r.Context(), candidate, protocol.BallotRequest{Epoch: term, CandidateID: candidate})
			return vote, ballot
		}
		fellow := r.replica.Roster.introduction()
		pledged, recovered := fellow, fellow
		pledged.Pledged = custody.Pledge{Epoch: 1004, Index: 9999}
		recovered.Recovery = custody.Recovery{Node: r.replica.id, Epoch: 1004, Index: 9999}
		for _, i := range []peers.Introduction{pledged, recovered} {
			r.replica.says(i)
			h.peers.AskAll(r.Context(), time.Second)
			for _, candidate := range []protocol.NodeID{unknown, r.replica.id} {
				vote, ballot := ask(candidate)
				r.refused(vote, "shares its history")
				r.refused(ballot, "does not take part")
			}
		}
		if h.suspect(unknown, 5) {
			r.Error("an ordinary election needs an introduction")
		}
		r.replica.says(fellow)
		h.peers.AskAll(r.Context(), time.Second)
		r.must(errors.Join(ask(r.replica.id)))
	})
}
