package core

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Move orders that exactly some members vote. It returns when this node has the stored order, which replaces an
// earlier one. The primary carries it out.
func (m *Members) Move(ctx context.Context, voters []protocol.NodeID, o MemberOptions) error {
	ctx, cancel := m.calls.Bounded(ctx)
	defer cancel()
	return m.decide(ctx, func(p plan.Members) error { return m.orderMove(ctx, p, voters, o) })
}

func (m *Members) orderMove(ctx context.Context, p plan.Members, voters []protocol.NodeID, o MemberOptions) error {
	members := slices.DeleteFunc(slices.Clone(p.Listed), func(id protocol.NodeID) bool {
		return !slices.Contains(voters, id)
	})
	order := plan.MoveOrder{Voters: voters, AcceptRisk: o.AcceptRisk, Distances: m.peers.Distances(),
		Silent: m.calls.Silent(ctx, members, m.driver.Heartbeat())}
	if ctx.Err() != nil { // nodes that had no time to answer are not silent
		return route.Abandoned(ctx, "move the cluster", false)
	}
	if timing := m.timing.Latest(); !timing.Automatic {
		order.Pinned = timing.CheckTimeout
	}
	move, due, err := p.AcceptMove(order)
	if err != nil {
		return route.Refuse("%s", err)
	} else if !due {
		return nil
	}
	if err := m.operations.mayStart(ops.Move); err != nil {
		return err
	}
	if id := m.ignoresMoves(p); id != protocol.NoNode {
		return route.Refuse("node %s may not know the command: start it, and upgrade it if its version is older", id)
	}
	move.Mark = o.Mark
	index, err := m.commitMove(ctx, move)
	if err != nil {
		return err
	}
	_ = m.fsm.Wait(ctx, index) // the order is committed, even if this node lags
	return nil
}

// ignoresMoves returns a member whose version may not carry out a move, NoNode if there is none. After the first
// move, a node that this one has never heard passes. Otherwise a cut link could keep a move from being taken back.
func (m *Members) ignoresMoves(p plan.Members) protocol.NodeID {
	for _, id := range p.Listed {
		other := m.peers.Snapshot().Of(id).Introduction
		if id != p.Local && !other.Moves && (other.ID != "" || p.Move.Since == 0) {
			return id
		}
	}
	return protocol.NoNode
}

// commitMove stores a move, unless another one was stored since it was read.
func (m *Members) commitMove(ctx context.Context, move fsm.Move) (index uint64, _ error) {
	write, err := fsm.MoveCommand(move)
	if err != nil {
		return 0, route.Refuse("%s", err)
	}
	result, err := m.proposer.Propose(ctx, write, &move.Revision)
	return result.Index, err
}

// aim is where a primary was after it had confirmed the voters of its epoch.
type aim struct {
	plan.Evidence
	epoch protocol.Epoch
	at    time.Time
}

// advanceMove takes one step of a pending move, if this node is primary.
//
// A step ends the sessions of the database. The aim has to age first, so the clients that have waited are served
// between two steps, and a far node that keeps up has reached it.
func (m *Members) advanceMove() error {
	if !m.cluster.State().Move().Pending() {
		m.moveStep.Store("")
		return nil
	}
	p := m.planner()
	switch held := m.operations.running().Step(ops.Move); {
	case !p.Primary:
		m.moveStep.Store("")
		return nil
	case held != nil: // both were ordered in the same moment
		m.moveStep.Store(held.Error())
		return nil
	case !slices.Equal(m.driver.ConfirmedVoters(), p.Voters):
		if m.moveStep.Store(""); m.aim.epoch != p.Epoch { // otherwise the epoch is about to end
			m.moveStep.Store(fmt.Sprintf("the database of node %s waits for its first write quorum", p.Local))
		}
		return nil
	case m.aim.epoch == p.Epoch && time.Since(m.aim.at) < m.calls.Distance().Answer():
		return nil
	}
	last := m.aim
	m.aim = aim{plan.Evidence{Index: m.raft.Raft().CommitIndex(), Position: p.Position}, p.Epoch, time.Now()}
	if last.epoch != p.Epoch || time.Since(last.at) > m.calls.Distance().Work() { // too old to show that a node keeps up
		m.moveStep.Store("")
		return nil
	}
	ctx, cancel := m.calls.Bounded(m.life)
	defer cancel()
	last.Answers = m.calls.Positions(ctx, m.calls.Distance().Answer(), p.Listed...)
	reached := map[protocol.NodeID]uint64{}
	for _, id := range p.Listed {
		reached[id] = m.raft.Reached(id)
	}
	if m.cluster.State().Move().Revision != p.Move.Revision { // it was replaced during the questions
		return nil
	}
	step, id, err := p.NextOfMove(last.Evidence, reached)
	switch step {
	case plan.GiveVote:
		err = m.giveVote(ctx, id, m.raft.Addresses()[id])
	case plan.TakeVote:
		err = m.takeVote(ctx, id)
	case plan.FinishMove:
		p.Move.Done = true
		_, err = m.commitMove(ctx, p.Move)
	}
	if err != nil {
		m.moveStep.Store(err.Error())
		return err
	}
	m.moveStep.Store("")
	m.log.Info("a step of the move is done", "step", step, "of_node", id, "voters", m.raft.Voters())
	return nil
}

// Moving returns the pending move with the voters that it leads to, and what it does or waits for. It returns false if
// there is none.
func (m *Members) Moving() (_ fsm.Move, step string, pending bool) {
	if !m.cluster.State().Move().Pending() {
		return fsm.Move{}, "", false
	}
	p := m.planner()
	primary, _ := m.reports.Of(m.driver.Status().Primary)
	p.Move.Voters = p.Goal()
	return p.Move, cmp.Or(primary.MoveStep, fmt.Sprintf("the voters are now %s", protocol.ListNodes(p.Voters))), true
}
