package stream

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A replica without a stream confirms no commit, and a primary that shuts down accepts no stream. So whoever ends a
// stream that works, or shuts the primary down, first asks the usher for its one turn. decide.Turn answers.

// askPatience returns how long the usher looks for the moment at which a replica may have the turn. The other replicas
// have to confirm WAL meanwhile.
func askPatience(farthest pace.Distance) time.Duration { return pace.PatienceBrief + farthest.Echo() }

// turnLength returns the limit for the usher's answer, and then for the time until the next stream.
func turnLength(d pace.Distance) time.Duration {
	return decide.Flow(pace.PollSlow+pace.PatienceShort, d)
}

// ErrNoTurns is the answer of a primary that cannot give turns.
var ErrNoTurns = errors.New("the primary's node is of a release without direct streams")

// AwaitHandover returns when the primary of an epoch may shut down for a successor, which may be NoNode. The host must
// have stopped serving that epoch, so that no replica gets the turn afterwards.
func (u *Usher) AwaitHandover(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) {
	patience := turnLength(u.host.Distances.To()) // by then, any turn is over
	if deadline, has := ctx.Deadline(); has {     // the last commits need round trips too
		patience = max(min(patience, time.Until(deadline)/2), turnLength(pace.Near))
	}
	_, _ = u.awaitTurn(ctx, decide.Handover, to, epoch, patience, pace.PollUrgent)
}

// awaitTurn looks for a moment at which a node may have the turn, and returns the name of its next sender.
func (u *Usher) awaitTurn(ctx context.Context, purpose decide.Purpose, node protocol.NodeID, epoch protocol.Epoch,
	patience, poll time.Duration) (string, error) {
	var wanted protocol.LSN
	for began := time.Now(); ; time.Sleep(poll) {
		name, err := u.tryTurn(ctx, purpose, node, epoch, &wanted)
		passes := errors.Is(err, decide.ErrNotItsTurn) || errors.Is(err, decide.ErrNeeded)
		if !passes || ctx.Err() != nil || time.Since(began) >= patience {
			return name, err
		}
	}
}

// tryTurn looks once. wanted keeps the end of the primary's WAL at the first look.
func (u *Usher) tryTurn(ctx context.Context, purpose decide.Purpose, node protocol.NodeID, epoch protocol.Epoch,
	wanted *protocol.LSN) (string, error) {
	u.granting.Lock()
	defer u.granting.Unlock()
	u.mu.Lock()
	last, ends := u.turn, u.turnEnds
	u.mu.Unlock()
	if time.Now().After(ends) {
		last = decide.Absence{}
	}
	if purpose == decide.Handover && last.Node == protocol.NoNode { // clients wait, so this asks the server nothing
		return "", nil
	}
	o, names := u.host.Observe(ctx, epoch)
	*wanted = cmp.Or(*wanted, o.Wanted)
	if o.Last, o.Wanted, o.Distance = last, *wanted, u.host.Distances.Path(node); purpose == decide.Handover {
		o.Distance = u.host.Distances.Path(last.Node)
	}
	if err := decide.Turn(o, node, purpose); err != nil || purpose == decide.Handover {
		return "", err
	}
	name := MemberName(node)
	if purpose == decide.Move {
		if name = names.Direct(node); names.Node(o.Quorum, name) != node {
			return "", errors.New("the write quorum does not include this replica")
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.turn, u.turnEnds = decide.Absence{Node: node}, time.Now().Add(turnLength(u.host.Distances.To(node)))
	return name, nil
}
