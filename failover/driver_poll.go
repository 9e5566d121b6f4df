package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// poll checks what nobody reports: the disk, the voters, and the health of the primary.
func (d *Driver) poll(due *time.Timer) {
	d.pollDisk(due)
	d.pollDatabase()
	d.pollVoters(due)
	d.pollEstablished()
	d.pollPrimary(due)
	d.pollNodes()
}

// pollNodes records which nodes have died, and which have returned.
func (d *Driver) pollNodes() {
	if d.cfg.Health == nil {
		return
	}
	dead := d.cfg.Health.Dead()
	changed := func(before, after []protocol.NodeID, event, detail string) {
		for _, id := range after {
			if !slices.Contains(before, id) {
				d.record(machine.Event{Name: event, Node: id, At: time.Now(), Detail: fmt.Sprintf(detail, id)})
			}
		}
	}
	changed(d.dead, dead, machine.EventNodeLost, "node %d does not answer")
	changed(dead, d.dead, machine.EventNodeBack, "node %d answers again")
	d.dead = dead
}

// pollPrimary reports the health of the primary to the machine. The primary counts as
// healthy while it is Raft's leader and the health monitor does not call it unreachable.
func (d *Driver) pollPrimary(due *time.Timer) {
	followed := d.machine.Status().Followed
	if followed.Node == protocol.NoNode {
		return
	}
	report := machine.PrimaryHealth{Kind: health.Healthy, Node: followed.Node,
		Established: d.cfg.Cluster.Established() >= followed.Epoch}
	if leader, _ := d.cfg.Raft.Leader(); leader != followed.Node {
		report.Kind = health.Unreachable
	} else if d.cfg.Health != nil {
		if seen := d.cfg.Health.Primary(); seen.Node == followed.Node && seen.Kind == health.Unreachable {
			report.Kind = health.Unreachable
		}
	}
	d.step(report, due)
}

// pollDisk closes the guard for good in its epoch while the disk is stalled.
func (d *Driver) pollDisk(due *time.Timer) {
	err := d.cfg.Lease.Stalled()
	if err != nil {
		d.cfg.Guard.Close(err)
		if !d.stalled {
			d.step(machine.StorageStalled{Reason: err.Error()}, due)
		}
	}
	d.stalled = err != nil
}

// positionRead is the result of one call of Database.Position.
type positionRead struct{ err error }

// pollDatabase ends the primacy or the promotion of this node if the database has not
// returned its position for too long.
//
// It counts polls instead of time, because a process that was stopped has not asked.
func (d *Driver) pollDatabase() {
	status, last := d.machine.Status(), d.board.lastRead.Load()
	limit := d.times.Load().stall
	switch status.State {
	case machine.Promoted:
	case machine.PromotionPending:
		limit = d.cfg.Timeouts.Database
	default:
		d.silentPolls = 0
		return
	}
	recovering := status.State == machine.PromotionPending && errors.Is(last.err, ErrStarting)
	if last != d.seenRead && (last.err == nil || recovering) {
		d.silentPolls = 0
	}
	d.seenRead = last
	d.silentPolls++
	if silent := time.Duration(d.silentPolls) * d.pollInterval(); silent > limit {
		d.silentPolls = 0
		err := fmt.Errorf("the database has not returned its position for %v", silent)
		if last.err != nil {
			err = fmt.Errorf("%w: %w", err, last.err)
		}
		d.GiveUp(status.Epoch, err)
	}
}

// pollVoters reports the committed voters while this node is primary, and the write quorum that
// follows from them to a database that prepares for it.
func (d *Driver) pollVoters(due *time.Timer) {
	preparer, prepares := d.cfg.Database.(QuorumPreparer)
	promoted := d.machine.Status().State == machine.Promoted
	if !promoted && !prepares {
		return
	}
	voters := d.cfg.Raft.CommittedVoters()
	if !slices.Contains(voters, d.cfg.Local) {
		return
	}
	if prepares {
		quorum := d.cfg.rules().WriteQuorum(d.cfg.Local, voters)
		if quorum.Copies != d.quorum.Copies || !slices.Equal(quorum.Nodes, d.quorum.Nodes) {
			d.quorum = quorum
			preparer.PrepareQuorum(quorum)
		}
	}
	if promoted && !d.drainsForQuorum(voters) {
		d.step(machine.VotersCommitted{Voters: voters}, due)
	}
}

// pollEstablished commits once per epoch that the quorum of this primary has its timeline.
func (d *Driver) pollEstablished() {
	status := d.machine.Status()
	if status.Confirmed == nil || d.cfg.Cluster.Established() == status.Epoch ||
		!d.establishing.CompareAndSwap(false, true) {
		return
	}
	d.call(d.times.far().Commit, func(ctx context.Context) {
		defer d.establishing.Store(false)
		if err := d.cfg.Raft.CommitEstablished(ctx, status.Epoch); err != nil { // the next poll tries again
			d.cfg.Logger.Debug("cannot commit that a quorum has the new timeline", "epoch", status.Epoch, "error", err)
		}
	})
}

// followPlanner carries out what the planner decides about the primacy or the promotion of this node. A switchover
// runs beside it, because a primary that cannot commit must resign even during a long preparation.
func (d *Driver) followPlanner() {
	var switching atomic.Bool
	for pause(d.ctx, pace.Next(d.cfg.Local, pace.Poll)) && !d.resigning.Load() {
		if state := d.Status().State; state != machine.Promoted && state != machine.PromotionPending {
			continue
		}
		switch step, epoch := d.surveyor.next(d.ctx); {
		case step.Do == succession.Resign:
			d.cfg.Logger.Warn("this node cannot commit, and resigns", "reason", step.Why)
			d.board.change(func() { d.board.resigned = time.Now() })
			d.GiveUp(epoch, errors.New("it cannot commit, and another node is ready: "+step.Why))
		case step.Do != "" && switching.CompareAndSwap(false, true):
			d.calls.Go(func() { d.handovers.unasked(step); switching.Store(false) })
		}
	}
}
