package core

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// priorityInterval is the time between two comparisons of priorities.
	priorityInterval = time.Second
	// resignTimeout bounds how long Close prepares a handover, and how long it waits for another node to take over.
	resignTimeout = 3 * time.Second
	// commitCheckInterval is the time between two checks whether the primary can commit.
	commitCheckInterval = 200 * time.Millisecond
	// resignElections is how many election timeouts a node waits at least before it resigns.
	resignElections = 2
)

// Handovers starts every handover that a node asks of its driver: for an operator, for a change of the timing, for a
// higher priority, for a primary that cannot commit, and at the shutdown. The driver itself vacates a primary in
// maintenance and drains for a new write quorum, also without a Node.
type Handovers struct {
	*env
	roster  *Roster
	reports *Reports
}

// start hands the primacy of this node over. While another handover runs, the error is failover.ErrBusy.
func (h *Handovers) start(ctx context.Context, to protocol.NodeID) error {
	return h.driver.Switchover(ctx, to)
}

// Switchover hands the primacy to another node, NoNode for the best replica. It may be
// called on any node. ha.Node.Switchover has the whole contract.
func (h *Handovers) Switchover(ctx context.Context, to protocol.NodeID) error {
	return h.leader.do(ctx, request{
		what: "switchover",
		here: func(ctx context.Context) error { return h.start(ctx, to) },
		forward: protocol.ForwardRequest{Kind: protocol.ForwardSwitchover,
			Payload: binary.LittleEndian.AppendUint64(nil, uint64(to))},
	})
}

// followPriorities hands over when plan.Preference says so.
func (h *Handovers) followPriorities() {
	for preference := new(plan.Preference); h.tick(priorityInterval); {
		priorities := map[protocol.NodeID]int{h.cfg.Local: h.cfg.Priority}
		for _, id := range h.health.Reachable() {
			if h.reports.Obstacle(id) == "" {
				priorities[id] = h.roster.Priority(id)
			}
		}
		if to := preference.Next(h.view(), priorities); to != protocol.NoNode {
			h.cfg.Logger.Info("handing over to a node with a higher priority", "to", to)
			err := h.start(h.life, to)
			if preference.Done(time.Now(), err == nil); err != nil && h.life.Err() == nil {
				h.cfg.Logger.Warn("not handed over to the node with a higher priority", "to", to, "error", err)
			}
		}
	}
}

// watchCommits gives up the primacy or the promotion when plan.Resignation says so.
func (h *Handovers) watchCommits() {
	for resignation := new(plan.Resignation); h.tick(commitCheckInterval); {
		stall, replaying := h.stall()
		if stall == "" {
			*resignation = plan.Resignation{}
			continue
		}
		v := h.view()
		p := plan.Prospects{CannotCommit: !replaying, Replaying: replaying, Ready: h.ready(v, replaying),
			Patience: resignElections * h.times.Load().Ballot}
		p.Resignations, p.Own = h.reports.resignations()
		if !resignation.Due(v, p) || !h.replaceable(v, p) {
			continue
		}
		if stall, _ = h.stall(); stall != "" && h.driver.Status().Epoch == v.Epoch { // asking has taken time
			h.cfg.Logger.Warn("this node cannot commit, and resigns", "reason", stall)
			h.reports.noteResignation()
			h.driver.GiveUp(v.Epoch, errors.New("it cannot commit, and another node is ready: "+stall))
		}
	}
}

// ready returns the nodes for which this one could resign. A primary drops a replica that only the witness hears from
// its write set, but a promotion that waits for a backlog has no such way out.
func (h *Handovers) ready(v plan.View, replaying bool) plan.Ready {
	ready := h.reports.ready()
	for id := range ready {
		if h.reports.lacksLease(id, v.Voters) {
			delete(ready, id)
		}
	}
	if replaying {
		return h.reports.withCandidates(ready)
	}
	return ready
}

// replaceable asks the voters for their positions and the ready nodes for their readiness, and reports whether one
// of those would win a ballot.
func (h *Handovers) replaceable(v plan.View, p plan.Prospects) bool {
	timeout := h.times.Load().Ballot
	positions := h.positions(h.life, timeout, v.Voters...)
	ctx, cancel := context.WithTimeout(h.life, timeout)
	defer cancel()
	ready := slices.Sorted(maps.Keys(p.Ready))
	askAll(v.Local, ready, func(id protocol.NodeID) (any, error) { return nil, h.reports.Refresh(ctx, id) })
	return plan.Replaceable(v, h.ready(v, p.Replaying), positions)
}

// stall returns why this node completes no commits although it has won a ballot, or "". replaying means that its
// promotion is not complete.
func (h *Handovers) stall() (reason string, replaying bool) {
	switch s := h.driver.Status(); {
	case s.State == machine.PromotionPending:
		if backlog := h.reports.backlog(h.reports.Condition()); backlog != "" {
			return backlog, true
		}
		return h.recovery(), true
	case s.Role != protocol.RolePrimary:
		return "", false
	case !h.leased(s.Epoch):
		return "the other voters answer too late to renew its lease", false
	}
	if db := h.reports.Condition(); db != nil && db.CannotCommit {
		return db.Fault, false
	}
	if f := h.reports.followers(); len(f.Late) > 0 && len(f.Still) > 0 &&
		f.DependOnLate(h.rules().WriteQuorum(h.cfg.Local, h.raft.Voters())) {
		return "the replicas that answer in time get no log from it", false
	}
	return "", false
}

// recovery describes a database that has begun to recover from a crash after its ballot, and is otherwise "".
func (h *Handovers) recovery() string {
	ctx, cancel := context.WithTimeout(h.life, commitCheckInterval)
	defer cancel()
	if _, err := h.cfg.Database.Position(ctx); errors.Is(err, failover.ErrStarting) {
		return err.Error()
	}
	return ""
}

func (h *Handovers) resign() { h.driver.Resign(context.Background()) }

// interrupt runs act, which ends the primacy of this node, after a drain. act also runs if there can be no drain,
// unless another handover is in progress.
func (h *Handovers) interrupt(ctx context.Context, why string, act func(context.Context) error) error {
	ran := false
	err := h.driver.Interrupt(ctx, why, func(ctx context.Context) error {
		ran = true
		return act(ctx)
	})
	if ran || errors.Is(err, failover.ErrBusy) {
		return err
	}
	return act(ctx)
}
