package core

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// HandleMessage answers a message of the node from, which the transport has authenticated.
// Call it only after Start has returned.
func (n *Node) HandleMessage(ctx context.Context, from protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	if n.Consensus.Err() != nil {
		return nil, failover.ErrClosed
	}
	request, is := m.(protocol.ForwardRequest)
	if (n.Waiting() != "" || n.peers.Removed(from)) && (!is || request.Kind != protocol.ForwardIntroduce) {
		return nil, ErrNotJoined
	}
	if request.Kind != protocol.ForwardIntroduce && request.Kind != protocol.ForwardRecover && n.peers.Shuns(from) {
		return nil, ErrNotJoined
	}
	if is {
		return n.serveForward(ctx, from, request), nil
	}
	if ballot, is := m.(protocol.BallotRequest); is && n.suspect(from, uint64(ballot.Epoch)) {
		return nil, ErrNotJoined
	}
	reply, err := n.Driver.HandleMessage(ctx, from, m)
	return n.inspector.withoutForeign(reply), err
}

// suspect reports whether a candidate may come from a recovery that counts on an earlier directory of this node. Its
// request can arrive before its introduction, so the leap of its term is the first sign.
func (n *Node) suspect(candidate protocol.NodeID, term uint64) bool {
	if n.dir.Own().Since == 0 || n.cluster.Pledged() {
		return false
	}
	_, known := n.cluster.State().Applied()
	other := n.peers.Snapshot().Of(candidate)
	return term > known+custody.RecoveryEpochs/2 && (other.Answered.IsZero() || other.Introduction.Pledged.Epoch != 0 ||
		other.Introduction.Side().Supersedes(n.dir.Own().Side()))
}

// serveForward handles a request that another node forwards to this one as the leader.
func (n *Node) serveForward(ctx context.Context, from protocol.NodeID,
	r protocol.ForwardRequest) protocol.ForwardReply {
	timeout := time.Duration(min(r.TimeoutUS, uint64(route.MaxRequestTimeout/time.Microsecond))) * time.Microsecond
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var payload []byte
	var err error
	switch r.Kind {
	case protocol.ForwardPropose, protocol.ForwardProposeIf:
		payload, err = n.proposer.ServeProposal(ctx, r)
	case protocol.ForwardIntroduce:
		own := n.Roster.introduction()
		own.Readiness = new(n.Reports.own())
		payload, err = json.Marshal(own)
	case protocol.ForwardRecover:
		payload, err = n.Recoverer.serve(ctx, r.Payload)
	case protocol.ForwardWrites:
		err = n.serveWrites(ctx, r.Payload)
	case protocol.ForwardSurveyTiming:
		payload, err = json.Marshal(n.Timing.survey(ctx))
	case protocol.ForwardResetTiming:
		err = n.Timing.serveReset(ctx, r.Payload)
	case protocol.ForwardFailovers:
		payload, err = json.Marshal(n.ownFailovers())
	case protocol.ForwardAdoptTiming:
		err = n.Timing.adopt(ctx, binary.LittleEndian.Uint64(r.Payload)) // protocol.Decode has checked the length
	case protocol.ForwardReadIndex:
		var index uint64
		if index, err = n.leader.ReadIndexHere(ctx); err == nil {
			payload = binary.LittleEndian.AppendUint64(nil, index)
		}
	case protocol.ForwardSwitchover:
		if len(r.Payload) != 8 {
			err = fmt.Errorf("the payload of a switchover has %d bytes, want 8", len(r.Payload))
			break
		}
		err = n.Handovers.obey(ctx, protocol.NodeID(binary.LittleEndian.Uint64(r.Payload)))
		if errors.Is(err, failover.ErrNoQuorum) || errors.Is(err, context.Canceled) { // repeating it does not help
			return protocol.ForwardReply{Status: protocol.ForwardRefused, Payload: []byte(err.Error())}
		}
	default:
		err = fmt.Errorf("request of unknown kind %d: node %s runs another version; upgrade the older one", r.Kind, from)
	}
	return forwardReply(payload, err)
}

func forwardReply(payload []byte, err error) protocol.ForwardReply {
	var differs *fsm.RevisionError
	switch {
	case errors.As(err, &differs):
		payload = binary.LittleEndian.AppendUint64(nil, differs.Have)
		return protocol.ForwardReply{Status: protocol.ForwardDiffers, Payload: payload}
	case err == nil:
		return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}
	case errors.Is(err, failover.ErrOutcomeUnknown):
		return protocol.ForwardReply{Status: protocol.ForwardUnknown, Payload: []byte(err.Error())}
	case errors.Is(err, failover.ErrNotLeader), errors.Is(err, failover.ErrClosed): // another node may lead
		return protocol.ForwardReply{Status: protocol.ForwardNotLeader}
	case errors.Is(err, failover.ErrNoQuorum), errors.Is(err, context.Canceled): // nothing was done
		return protocol.ForwardReply{Status: protocol.ForwardNoQuorum}
	}
	return protocol.ForwardReply{Status: protocol.ForwardRefused, Payload: []byte(err.Error())}
}
