package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// successor returns the node that is offered leadership when nobody has chosen one: the best
// replica, or else a reachable voter. NoNode leaves the choice to Raft. Nodes that must not
// become primary are never chosen, and those that are not ready come last.
func (d *Driver) successor() (protocol.NodeID, error) {
	candidates := d.untried(d.candidates())
	if ready := d.ready(candidates); len(ready) > 0 {
		candidates = ready
	}
	if len(candidates) == 0 {
		return protocol.NoNode, errors.New("no other voter may become primary")
	}
	if d.cfg.Health != nil {
		if best, ok := d.cfg.Health.BestReplica(); ok && slices.Contains(candidates, best) {
			return best, nil
		}
	}
	for _, id := range d.reachable() {
		if slices.Contains(candidates, id) {
			return id, nil
		}
	}
	if len(candidates) == len(d.cfg.Raft.Voters())-1 {
		return protocol.NoNode, nil // every other voter is a candidate
	}
	return candidates[0], nil
}

// intermediaries is a Readiness that knows which nodes the others hear.
type intermediaries interface {
	// Intermediary returns a node that reaches another one if this node does not, or NoNode.
	Intermediary(to protocol.NodeID) protocol.NodeID
}

// toward returns the node that is offered leadership so that it arrives at another. A node that must not be primary
// passes it on.
func (d *Driver) toward(to protocol.NodeID) protocol.NodeID {
	if readiness, knows := d.cfg.Readiness.(intermediaries); knows {
		return cmp.Or(readiness.Intermediary(to), to)
	}
	return to
}

// offerable returns the reachable nodes. It adds those that the rules can make the only successor, if toward finds a
// way to them.
func (d *Driver) offerable(previous protocol.NodeID) []protocol.NodeID {
	nodes, rules := d.reachable(), d.rules()
	for _, id := range slices.Concat(rules.WriteSet.Complete, []protocol.NodeID{rules.Permit.Node, previous}) {
		if !slices.Contains(nodes, id) && d.toward(id) != id {
			nodes = append(slices.Clip(nodes), id)
		}
	}
	return nodes
}

// transfer offers leadership to a node, which counts as having declined until another node asks for a ballot. A
// transfer without an error proves nothing: a node that opens no connections deposes this one with its new term, and
// never wins the election.
//
// The last candidate gets time for a snapshot. Under a leader that does not reach it, it would fall behind again
// before every offer.
func (d *Driver) transfer(ctx context.Context, to protocol.NodeID) error {
	d.mu.Lock()
	declined := d.declined
	if !slices.Contains(declined, to) {
		d.declined = append(d.declined, to)
	}
	d.mu.Unlock()
	for {
		err := d.cfg.Raft.Transfer(ctx, to)
		if _, lags := errors.AsType[catchingUp](err); !lags || ctx.Err() != nil || !d.isLastCandidate(to, declined) {
			return err
		}
	}
}

// catchingUp is the error of a transfer whose target is being sent a snapshot.
type catchingUp interface {
	error
	CatchesUp()
}

// isLastCandidate reports whether some node has declined, and id is the only reachable candidate, or the only one
// that has not declined.
func (d *Driver) isLastCandidate(id protocol.NodeID, declined []protocol.NodeID) bool {
	alone := func(without []protocol.NodeID) bool {
		return slices.Equal(remaining(d.candidates(), without, d.reachable()), []protocol.NodeID{id})
	}
	return len(declined) > 0 && (alone(declined) || alone(nil))
}

// remaining returns the candidates that are reachable and have not declined.
func remaining(candidates, declined, reachable []protocol.NodeID) []protocol.NodeID {
	return slices.DeleteFunc(slices.Clone(candidates), func(id protocol.NodeID) bool {
		return slices.Contains(declined, id) || !slices.Contains(reachable, id)
	})
}

// offerTimeout bounds an offer of leadership. After a node has declined, it includes the time for a snapshot.
func (d *Driver) offerTimeout() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.declined) > 0 {
		return d.times.Load().StepDownTimeout + d.cfg.Timeouts.Handover
	}
	return d.times.Load().StepDownTimeout
}

// takenOver notes that another node leads.
func (d *Driver) takenOver() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.declined = nil
}

// unlessDeclined returns a node that the Inspector has named, or another candidate if that node has declined.
func (d *Driver) unlessDeclined(named protocol.NodeID) protocol.NodeID {
	d.mu.Lock()
	declined := slices.Contains(d.declined, named)
	d.mu.Unlock()
	if !declined || named == protocol.NoNode {
		return named
	}
	other, _ := d.successor() // NoNode if there is none
	return cmp.Or(other, named)
}

// untried returns the reachable candidates that have not declined an offer, or all if none is left. Gossip can name
// as the best replica a node that has lost its state directory, and so never takes over.
func (d *Driver) untried(candidates []protocol.NodeID) []protocol.NodeID {
	reachable := d.reachable()
	d.mu.Lock()
	defer d.mu.Unlock()
	left := remaining(candidates, d.declined, reachable)
	if len(d.declined) > 0 && len(left) > 0 {
		return left
	}
	if len(remaining(candidates, nil, reachable)) != 1 { // a single one has no turns to take
		d.declined = nil
	}
	return candidates
}

// candidates returns the other voters that may become primary.
func (d *Driver) candidates() []protocol.NodeID {
	rules := d.rules()
	never := rules.NeverPrimary()
	return slices.DeleteFunc(slices.Clone(d.cfg.Raft.Voters()), func(id protocol.NodeID) bool {
		return id == d.cfg.Local || slices.Contains(never, id) || rules.WriteSet.Lacks(id)
	})
}

func (d *Driver) reachable() []protocol.NodeID {
	if d.cfg.Health == nil {
		return []protocol.NodeID{d.cfg.Local}
	}
	return d.cfg.Health.Reachable()
}

// target returns the target of a switchover, after checking that it answers. If to is
// NoNode, that is the ready candidate with the best position. If no candidate that answers is
// ready, target returns the best of them together with an unreadyError.
func (d *Driver) target(ctx context.Context, to protocol.NodeID) (protocol.NodeID, error) {
	candidates := []protocol.NodeID{to}
	switch {
	case to == d.cfg.Local:
		return 0, fmt.Errorf("node %d is already primary", to)
	case to == protocol.NoNode:
		if candidates = d.candidates(); len(candidates) == 0 {
			return 0, errors.New("no node to hand over to: no other voter may become primary")
		}
	case !slices.Contains(d.cfg.Raft.Voters(), to):
		return 0, fmt.Errorf("node %d is not a voter of this cluster", to)
	case slices.Contains(d.rules().NeverPrimary(), to):
		return 0, fmt.Errorf("node %d cannot become primary: it is a witness or in maintenance", to)
	case d.rules().WriteSet.Lacks(to):
		return 0, fmt.Errorf("node %d cannot become primary yet: it may lack acknowledged writes; `aiondb-ha status` "+
			"shows when it has them", to)
	}
	var faults, obstacles string
	answers := d.survey(ctx, candidates)
	for _, a := range answers {
		switch {
		case errors.Is(a.err, context.DeadlineExceeded): // its text would say that the request may have been executed
			faults += fmt.Sprintf("; node %d does not answer in time", a.node)
		case a.err != nil:
			faults += fmt.Sprintf("; node %d does not answer: %v", a.node, a.err)
		case a.obstacle == "":
			return a.node, nil
		default:
			obstacles += notReady(a.node, a.obstacle)
		}
	}
	if obstacles == "" {
		return 0, silentSuccessorsError(faults)
	}
	return answers[0].node, unreadyError(obstacles + faults)
}

// positionOf asks another node for the position of its database.
func (d *Driver) positionOf(ctx context.Context, id protocol.NodeID) (protocol.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, d.times.Load().BallotTimeout)
	defer cancel()
	reply, err := d.cfg.Peers.Call(ctx, id, d.Heartbeat())
	if err != nil {
		return protocol.Position{}, err
	}
	ack, is := reply.(protocol.HeartbeatAck)
	if !is || ack.NodeID != id {
		return protocol.Position{}, fmt.Errorf("node %d answered a heartbeat with %T", id, reply)
	}
	return protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}, nil
}

// silentSuccessorsError lists the candidates that do not answer. It matches ErrNoQuorum, which callers test for,
// although the primary may have its quorum.
type silentSuccessorsError string

func (e silentSuccessorsError) Error() string { return ErrNoSuccessor.Error() + string(e) }

func (silentSuccessorsError) Is(target error) bool {
	return target == ErrNoQuorum || target == ErrNoSuccessor
}
