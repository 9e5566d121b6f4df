package consensus

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// elections decides which requests for votes leave this node, and which reach its Raft.
type elections struct {
	*host
	campaigns   campaigns
	polls       polls
	candidacy   candidacy
	prospects   prospects
	restraint   restraint
	knownCommit func() uint64                    // see Options.Committed
	writeTime   func() time.Duration             // see Options.WriteTime
	prospect    func() (bool, protocol.Position) // see Options.Prospect
	lastLeader  atomic.Uint64                    // the last other node that has led
	timeout     atomic.Int64                     // Raft's configured election timeout, ns; see patience
}

// requestVote asks for a vote, unless the disk hangs.
func (e *elections) requestVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := cmp.Or(e.mayAsk(), e.checkLog(args.LastLogIndex)); err != nil {
		return err
	}
	e.candidacy.stood(args.Term)
	err := exchange(e.outbox.Load(), Inner.RequestVote, id, target, args, resp)
	if err != nil || !resp.Granted {
		e.prospects.missed.add(args.Term, 1)
	}
	return err
}

// requestPreVote asks whether a vote would be granted, unless the disk hangs.
func (e *elections) requestPreVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	defer e.prospects.poll(args.Term)()
	if err := cmp.Or(e.mayAsk(), e.restraint.check(), e.checkLog(args.LastLogIndex)); err != nil {
		return err
	}
	<-e.running // Raft may call the transport before serve
	e.candidacy.asked(args)
	told := args
	if e.prospect != nil {
		eligible, at := e.prospect()
		told = withMerit(*args, eligible, at)
	}
	told, counts := e.polls.join(args, told, len(votersOf(e.current()))/2)
	answered := e.campaigns.ask(id, told)
	err := exchange(e.outbox.Load(), Inner.RequestPreVote, id, target, told, resp)
	resp.Granted = err == nil && resp.Granted && counts()
	answered(resp.Granted)
	return err
}

// mayAsk returns an error if this node must ask for no votes.
func (e *elections) mayAsk() error {
	if e.replaced.gone() > 0 {
		return errReplaced
	}
	return e.maySend()
}

var errShortLog = errors.New("the log of the candidate ends before an entry that is committed")

// checkLog returns an error if a log that ends at last must not lead. Raft ensures that by itself only as long as
// no voter has lost entries that it had stored.
func (e *elections) checkLog(last uint64) error {
	if e.knownCommit != nil && last < e.knownCommit() {
		return errShortLog
	}
	return nil
}

// passVote passes a request for a vote to Raft.
func (e *elections) passVote(rpc raft.RPC, command raft.RequestVoteRequest) bool {
	if err := e.checkLog(command.LastLogIndex); err != nil {
		return e.refuse(rpc, err)
	}
	command.ID = e.entitled(command.ID)
	rpc.Command = &command
	return e.hand(rpc)
}

// passPreVote passes a request for a pre-vote to Raft, unless another candidate goes first; see campaigns and polls.
func (e *elections) passPreVote(rpc raft.RPC, command *raft.RequestPreVoteRequest) bool {
	if err := e.checkLog(command.LastLogIndex); err != nil {
		return e.refuse(rpc, err)
	}
	question := *command
	question.ID = e.entitled(command.ID)
	question.Addr, _, _ = bytes.Cut(command.Addr, []byte(meritMark))
	rpc.Command = &question
	e.tasks.Go(func() { e.preVote(rpc, command) })
	return true
}

// awaitVerdict waits while this node follows a leader other than the candidate, and has not heard of it since the call.
// It returns false when the transport is closed.
//
// Followers notice a silence at different times, by as much as their distances from the leader differ. The first to
// notice would be refused, and ask again only after an election timeout. With the longest log, it alone can win.
// This node waits for the timeout, but not for the random delay of keepTime, which only chooses the first.
func (e *elections) awaitVerdict(candidate raft.ServerID) bool {
	r := e.current()
	for heard := r.LastContact(); ; {
		noticed := e.campaigns.next(candidate) // makesWay must find the request to this very node
		if _, leader := r.LeaderWithID(); r.State() != raft.Follower || leader == "" || leader == candidate ||
			!r.LastContact().Equal(heard) {
			return true
		}
		wait := pace.PollBusy
		if left := time.Duration(e.heartbeat.Load()) - time.Since(heard); left > 0 {
			wait = min(wait, left)
		} else {
			e.look(r)
		}
		select {
		case <-noticed:
		case <-time.After(wait):
		case <-e.done:
			return false
		}
	}
}

// makesWay reports whether a candidate may get this node's pre-vote. If its request crosses one of this node, makesWay
// first waits until that one is answered, up to a limit.
func (e *elections) makesWay(command *raft.RequestPreVoteRequest) bool {
	rival := rankOf(ParseServerID(raft.ServerID(command.ID)), command)
	if e.campaigns.favorsOther(rival, e.exclusive()) {
		return false
	}
	if limit := e.trips.To(rival.id).Echo() / 2; e.campaigns.goesFirst(e.local, command, limit) {
		select {
		case <-e.campaigns.settled(command):
			if e.campaigns.goesFirst(e.local, command, limit) {
				return false
			}
		case <-time.After(limit):
		case <-e.done:
			return false
		}
	}
	return e.polls.admits(command.Term, e.patience(), func(own *raft.RequestPreVoteRequest) bool {
		return rival.before(rankOf(e.local, own))
	})
}

// preVote answers a pre-vote request.
func (e *elections) preVote(rpc raft.RPC, command *raft.RequestPreVoteRequest) {
	if !e.awaitVerdict(raft.ServerID(command.ID)) {
		return
	}
	if !e.makesWay(command) {
		e.reply(rpc, refusedPreVote(command))
		return
	}
	answer := make(chan raft.RPCResponse, 1)
	question := rpc
	question.RespChan = answer
	if !e.hand(question) {
		return
	}
	select {
	case reply := <-answer:
		if a, is := reply.Response.(*raft.RequestPreVoteResponse); is && a.Granted {
			e.campaigns.favor(rankOf(ParseServerID(raft.ServerID(command.ID)), command), command.Term)
		}
		e.reply(rpc, reply)
	case <-e.done:
	}
}

func refusedPreVote(command *raft.RequestPreVoteRequest) raft.RPCResponse {
	return raft.RPCResponse{Response: &raft.RequestPreVoteResponse{
		RPCHeader: header, Term: command.Term - 1}}
}

// entitled returns the ID under which to ask Raft for a vote: the candidate's, if this
// node's configuration lists it as a voter, and otherwise that of another voter.
//
// hashicorp/raft votes only for candidates that it knows as voters. That can leave the
// cluster without a leader forever: a node that was away while another one became a voter
// refuses the only candidate with a complete log. Raft needs only the candidate's term
// and log (Ongaro, Consensus: Bridging Theory and Practice, section 4.1). A removed node
// cannot win that way, because a quorum has a longer log. It cannot disturb either,
// because a node that hears a leader grants no pre-votes.
//
// Raft uses the ID for nothing else; it records the vote under the candidate's address.
func (e *elections) entitled(candidate []byte) []byte {
	if len(candidate) == 0 {
		return candidate
	}
	voters := votersOf(e.current())
	if len(voters) == 0 || slices.Contains(voters, ParseServerID(raft.ServerID(candidate))) {
		return candidate
	}
	return []byte(ServerID(voters[0]))
}

// passTimeoutNow passes the current leader's order to stand to Raft. Raft would obey any peer, which
// could then depose a healthy leader.
func (e *elections) passTimeoutNow(rpc raft.RPC, command *raft.TimeoutNowRequest) bool {
	if err := errors.Join(e.fromLeader(command), e.mayStand()); err != nil {
		return e.refuse(rpc, err)
	}
	return e.hand(rpc)
}

// fromLeader returns nil if a TimeoutNow comes from the leader that this node's Raft knows.
func (e *elections) fromLeader(command *raft.TimeoutNowRequest) error {
	if _, leader := e.current().LeaderWithID(); leader == "" || string(leader) != string(command.ID) {
		return fmt.Errorf("node %q asks for a new election, and the leader is %q", command.ID, leader)
	}
	return nil
}

// mayStand returns an error if this node has no vote. Raft would stand for election anyway
// when it gets a TimeoutNow, and the others would vote for it; see entitled.
func (e *elections) mayStand() error {
	if voters := votersOf(e.current()); !slices.Contains(voters, e.local) {
		return fmt.Errorf("node %d has no vote, so it cannot stand for election; the voters are %v", e.local, voters)
	}
	return nil
}

// hearOfTerm raises the term of the running Raft, as raiseTerm does before it runs. Raft raises
// its term when it is asked for a vote in a later one. It refuses this vote, because the log of
// the candidate is empty.
func (e *elections) hearOfTerm(term uint64) {
	own := []byte(ServerID(e.local))
	answer := make(chan raft.RPCResponse, 1)
	e.hand(raft.RPC{RespChan: answer, Command: &raft.RequestVoteRequest{Term: term,
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: own, Addr: own}}})
	select {
	case <-answer:
	case <-time.After(quiesceTimeout): // Raft waits for the disk, and takes no other message before
	case <-e.done:
	}
}

// standNow makes Raft on this node a candidate for the next term.
func (e *elections) standNow(ctx context.Context) error {
	if err := e.mayStand(); err != nil {
		return err
	}
	answer := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header},
		RespChan: answer}
	select {
	case e.consumer <- rpc:
	case <-e.done:
		return failover.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("Raft takes no messages: %w", context.Cause(ctx))
	}
	select {
	case reply := <-answer:
		return reply.Error
	case <-e.done:
		return failover.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("%w: Raft does not answer: %w", failover.ErrOutcomeUnknown, context.Cause(ctx))
	}
}
