package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxVoters bounds the voters.
const MaxVoters = plan.MaxVoters

// targetTrips is for how many round trips a newcomer may try to reach one position of the primary.
const targetTrips = 4

// orderAttempts is how often an order is planned. The primary rewrites a record once for each order.
const orderAttempts = 4

// limitTimeout is how long the local database may take to tell its limits. The order needs the rest of its time.
const limitTimeout = time.Second

// MemberOptions are the options of a change of members.
type MemberOptions struct {
	// Replica adds a node without a vote, or takes the vote from a member.
	Replica bool
	// AcceptRisk permits a change after which the loss of one more voter stops all writes.
	AcceptRisk bool
	Mark       fsm.Mark
}

// Members stores and carries out the changes of members that plan.Members decides.
type Members struct {
	local      protocol.NodeID
	cfg        *Config
	log        hclog.Logger
	life       upkeep.Life
	fsm        *fsm.FSM
	raft       *consensus.Consensus
	driver     *failover.Driver
	dir        *directory.Directory
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	leader     *route.Router
	proposer   *route.Proposer
	moveStep   *upkeep.Shared[string]
	operations *operations
	reports    *Reports
	timing     *Timekeeper

	target plan.Evidence // where this primary was a moment ago; owned by advance
	aimed  time.Time     // that moment
	aim    aim           // the same for a move; owned by advanceMove
}

func (m *Members) planner() plan.Members {
	s := m.cluster.State() // before Raft's configuration, which is then at least as new as the changes
	p := storedMembers(s, m.cluster.View(m.driver))
	p.LastFounder = protocol.NodeID(len(m.cfg.Nodes))
	return p
}

func storedMembers(s *fsm.State, v plan.View) plan.Members {
	p := plan.Members{Changes: s.MemberChanges(), Move: s.Move(), View: v}
	p.Rules = consensus.Rules(s) // without the nodes that a move retires, because the planner decides those
	for _, member := range s.Members() {
		p.Registered = append(p.Registered, member.NodeID)
	}
	rules := s.Rules()
	for _, mark := range slices.Concat(rules.Witnesses, rules.Maintenance) {
		p.Marked = append(p.Marked, mark.NodeID)
	}
	return p
}

// Add makes node id a member of the cluster. The node runs with an empty state directory, and
// no node has had its ID before. For a member, Add gives or takes its vote.
func (m *Members) Add(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	newcomer, err := m.peers.Ask(ctx, id)
	if err != nil {
		return route.RefuseSilent(ctx, "node %s does not answer: %s", id, err)
	}
	order := o.order(id, newcomer, false)
	return m.decide(ctx, func(p plan.Members) error {
		if m.dir.Own().Fellow(newcomer.Identity) {
			if voters, moves := p.Revote(order.Change); moves {
				return m.orderMove(ctx, p, voters, o)
			}
		}
		return m.order(ctx, p, order)
	})
}

// Replace makes node id, which runs with an empty state directory, take the place of the
// member with the same ID that has lost its directory.
func (m *Members) Replace(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	if id == m.local {
		return route.Refuse("this is node %s itself: run the command on another node", id)
	}
	newcomer, err := m.peers.Ask(ctx, id)
	if err != nil {
		return route.RefuseSilent(ctx, "node %s does not answer: start it with an empty state directory first, and repeat "+
			"this command when it runs (%s)", id, err)
	}
	order := o.order(id, newcomer, true)
	order.NoPrimary = !order.Used && !order.AcceptRisk && !m.awaitPrimary(ctx, id)
	return m.decide(ctx, func(p plan.Members) error { return m.order(ctx, p, order) })
}

// awaitPrimary reports whether a node other than lost is primary. It waits for up to half of the time left in ctx.
func (m *Members) awaitPrimary(ctx context.Context, lost protocol.NodeID) bool {
	ctx, cancel := m.calls.Bounded(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	for end := time.Now().Add(time.Until(deadline) / 2); ; {
		primary := m.driver.Status().Primary
		report, reported := m.peers.Snapshot().Report(primary) // a follower still names a leader that has stepped down
		if primary != protocol.NoNode && primary != lost && (!reported || report.Heartbeat.Role == protocol.RolePrimary) {
			return true
		}
		if time.Now().After(end) || !upkeep.Pause(ctx, route.LeaderPollInterval) {
			return false
		}
	}
}

func (o MemberOptions) order(id protocol.NodeID, newcomer peers.Introduction, replaces bool) plan.Order {
	c := fsm.MemberChange{NodeID: id, Identity: newcomer.ID, Address: newcomer.Address, Replica: o.Replica, Mark: o.Mark}
	return plan.Order{Change: c, Replaces: replaces, Used: newcomer.Used(), Witness: newcomer.Witness,
		AcceptRisk: o.AcceptRisk}
}

// Remove takes a node out of the cluster for good. If it is primary, it hands over first.
// Remove returns when the node has no vote and is not registered any more.
func (m *Members) Remove(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	ctx, cancel := m.calls.Bounded(ctx)
	defer cancel()
	order := plan.Order{Change: fsm.MemberChange{NodeID: id, Mark: o.Mark}, Removes: true, AcceptRisk: o.AcceptRisk}
	if err := m.decide(ctx, func(p plan.Members) error { return m.order(ctx, p, order) }); err != nil || dry.Run(ctx) {
		return err
	}
	for m.dir.Waits() == "" { // this node may be the one
		p := m.planner()
		switch c, _ := p.Last(id); {
		case c.Identity == "" && p.Finished(c): // a follower may not have the order yet
			return nil
		case m.life.Err() != nil:
			return m.cluster.Closed()
		case !upkeep.Pause(ctx, route.LeaderPollInterval):
			return fmt.Errorf("%w: the removal of node %s is ordered, and continues: see `aiondb-ha status`",
				failover.ErrOutcomeUnknown, id)
		}
	}
	return nil
}

// decide runs an order on the latest state. If the record that the order replaces has changed meanwhile, as it does by
// the primary's steps for an earlier order, all checks run again.
func (m *Members) decide(ctx context.Context, order func(plan.Members) error) error {
	for range orderAttempts {
		if _, err := m.leader.Latest(ctx); err != nil {
			return err
		}
		if err := order(m.planner()); !errors.As(err, new(*fsm.RevisionError)) {
			return err
		}
	}
	return route.Refuse("somebody else changes the members at the same time: try again")
}

// order stores the change for an order, if the planner accepts it.
func (m *Members) order(ctx context.Context, p plan.Members, o plan.Order) error {
	c, due, err := p.Accept(o)
	if due {
		if err := m.operations.mayStart(ops.Members); err != nil {
			return err
		}
		// If this node's database cannot tell, the primary checks before its step.
		if why, _ := m.limit(ctx, p, c, o.Witness); why != "" {
			return route.Refuse("%s. Then repeat the command", why)
		}
		_, seated, newcomers := p.After(c)
		err = p.CheckQuorum(o, c, slices.Concat(m.calls.Silent(ctx, seated, m.driver.Heartbeat()),
			m.calls.Silent(ctx, newcomers, protocol.ForwardRequest{Kind: protocol.ForwardIntroduce})))
	}
	if ctx.Err() != nil { // nodes that had no time to answer are not silent
		return route.Abandoned(ctx, "change the members", false)
	}
	if err != nil {
		return route.Refuse("%s", err)
	}
	if due {
		return m.commitChange(ctx, c)
	}
	return nil
}

// limit returns why the settings of the database leave no room for a new node, or "". Nodes that are down do not count,
// because the remedy takes a restart, which waits until they are replaced.
func (m *Members) limit(ctx context.Context, p plan.Members, c fsm.MemberChange, witness bool) (string, error) {
	db, limited := engine.As[engine.Limited](m.cfg.Database)
	if !limited || witness || c.Identity == "" || slices.Contains(slices.Concat(p.Listed, p.Registered), c.NodeID) {
		return "", nil
	}
	others, nodes := m.peers.Snapshot(), 1
	for _, id := range p.Listed {
		if !slices.Contains(p.Rules.Witnesses, id) && !others.Of(id).Silent {
			nodes++
		}
	}
	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	return db.LimitFor(ctx, nodes)
}

// commitChange stores a change, unless there was another one of the same node since it was read.
func (m *Members) commitChange(ctx context.Context, c fsm.MemberChange) error {
	write, err := fsm.MemberChangeCommand(c)
	if err != nil {
		return route.Refuse("%s", err)
	}
	_, err = m.proposer.Propose(ctx, write, &c.Revision)
	return err
}

// advance takes one step of a pending move and of each unfinished change, if this node is primary.
func (m *Members) advance() (all error) {
	all = m.advanceMove()
	status := m.driver.Status()
	if status.Role != protocol.RolePrimary {
		return nil
	}
	for _, c := range m.planner().Unfinished() {
		if err := m.step(c, m.target); err != nil && m.life.Err() == nil {
			m.operations.delays.Store(c.NodeID, err.Error())
			all = errors.Join(all, fmt.Errorf("node %s: %w", c.NodeID, err))
		} else {
			m.operations.delays.Delete(c.NodeID)
		}
	}
	// A far node that keeps up is some round trips behind.
	if time.Since(m.aimed) >= targetTrips*time.Duration(m.calls.Distance()) {
		m.target, m.aimed = plan.Evidence{Index: m.raft.Raft().CommitIndex(), Position: status.Position}, time.Now()
	}
	return all
}

func (m *Members) step(c fsm.MemberChange, e plan.Evidence) error {
	ctx, cancel := m.calls.Bounded(m.life)
	defer cancel()
	p, id, address := m.planner(), consensus.ServerID(c.NodeID), raft.ServerAddress(c.Address)
	if err := m.operations.running().Step(p.Operation(c).Kind); err != nil {
		return err
	}
	for e.Reached = m.raft.Reached(c.NodeID); ; {
		switch step, wait := p.Next(c, e); step {
		case plan.AskVoters:
			others := slices.DeleteFunc(slices.Clone(p.Voters), func(id protocol.NodeID) bool { return id == c.NodeID })
			e.Answers = m.calls.Positions(ctx, m.calls.Distance(others...).Echo(), others...)
		case plan.AskNewcomer:
			e.Answers = m.calls.Positions(ctx, route.DefaultRequestTimeout, c.NodeID)
		case plan.Unlist:
			return m.ChangeVoters(ctx, func(all *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
				return all.RemoveServer(id, at, timeout)
			})
		case plan.FreeSeat:
			return m.freeSeat(ctx, c)
		case plan.Forget:
			_, err := m.proposer.Propose(ctx, command.RemoveNode{NodeID: c.NodeID}, nil)
			return errors.Join(err, m.proposer.CommitRule(ctx, fsm.NoWitnessCommand(c.NodeID), nil),
				m.proposer.CommitRule(ctx, fsm.EndMaintenanceCommand(c.NodeID), nil))
		case plan.List:
			if why, err := m.limit(ctx, p, c, m.peers.Snapshot().Of(c.NodeID).Introduction.Witness); err != nil {
				return fmt.Errorf("ask the database for its limits: %w", err)
			} else if why != "" {
				return errors.New(why)
			}
			return m.raft.Raft().AddNonvoter(id, address, 0, route.DefaultRequestTimeout).Error()
		case plan.GiveVote:
			return m.giveVote(ctx, c.NodeID, c.Address)
		default:
			return wait
		}
	}
}

// giveVote makes a node a voter, when the timeout suits it.
func (m *Members) giveVote(ctx context.Context, id protocol.NodeID, address string) error {
	if err := m.timing.admits(id); err != nil {
		return err
	}
	return m.ChangeVoters(ctx, func(all *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
		return all.AddVoter(consensus.ServerID(id), raft.ServerAddress(address), at, timeout)
	})
}

// takeVote makes a voter a member without a vote.
func (m *Members) takeVote(ctx context.Context, id protocol.NodeID) error {
	return m.ChangeVoters(ctx, func(all *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
		return all.DemoteVoter(consensus.ServerID(id), at, timeout)
	})
}

// freeSeat commits that a node has left Raft's configuration. That change may not be committed yet, and another
// leader may undo it. So the entry is appended only behind it, in the same log, and is never forwarded.
func (m *Members) freeSeat(ctx context.Context, c fsm.MemberChange) error {
	c.Removed = true
	write, err := fsm.MemberChangeCommand(c)
	if err != nil {
		return err
	}
	return m.proposer.CommitHere(ctx, write, route.Entry{Holds: func(s *fsm.State) error {
		if slices.Contains(m.cluster.Listed(), c.NodeID) {
			return fmt.Errorf("node %s is still in Raft's configuration", c.NodeID)
		}
		return route.HasRevision(write.Key, c.Revision)(s)
	}})
}

// ChangeVoters gives one node a vote or takes one away. It works only on a primary whose
// database has confirmed the write quorum of the current voters; otherwise the error wraps
// consensus.ErrVotersUnconfirmed. Afterwards the primary begins a new epoch with the new
// quorum.
func (m *Members) ChangeVoters(ctx context.Context, change consensus.VoterChange) error {
	return m.raft.ChangeVoters(ctx, m.driver.ConfirmedVoters, change)
}

// Pending describes the changes of members that are not carried out yet.
func (m *Members) Pending() (all []findings.Finding) {
	for _, c := range m.planner().Unfinished() {
		code, what := findings.NodeLeaving, "is being removed"
		if c.Identity != "" {
			code, what = findings.NodeJoining, "has no vote yet: it is catching up"
		}
		if why, is := m.operations.delays.Load(c.NodeID); is {
			what += fmt.Sprintf(" (%s)", why)
		}
		all = append(all, findings.New(code, c.NodeID, fmt.Sprintf("node %s %s", c.NodeID, what)))
	}
	return all
}
