package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// A replica is not ready while it has more than maxReplayLag LSNs to replay, of which some have waited for
	// maxReplayWait. A short tail may wait for good, for a commit or for the rest of its record.
	maxReplayLag  = 1 << 20
	maxReplayWait = time.Second
)

// Reports compiles the readiness of this node, and gives the driver that of all nodes. It is safe for
// concurrent use.
type Reports struct {
	local      protocol.NodeID
	cfg        *Config
	database   failover.Database
	fsm        *fsm.FSM
	raft       *consensus.Consensus
	driver     *failover.Driver
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	ledger     *ledger.Ledger
	disk       *disk.Disk
	times      *atomic.Pointer[times]
	strain     *upkeep.Shared[plan.Strain]
	ordered    *upkeep.Shared[peers.Switchover]
	moveStep   *upkeep.Shared[string]
	operations *operations
	roster     *Roster
	custodian  *Custodian

	table func() succession.Table // see UseTable

	mu     sync.Mutex // never held during a call of another part
	replay plan.Backlog

	archiveNote func() []byte // of an archiving.Engine, or nil
}

var _ failover.Readiness = (*Reports)(nil)

// Condition returns the condition of this node's database, nil on a witness.
func (r *Reports) Condition() *failover.Condition {
	var c failover.Condition
	switch db := r.database.(type) {
	case failover.Witness:
		return nil
	case failover.ConditionReporter:
		c = db.Condition()
	}
	c.Findings = findings.Merge(c.Warnings, c.Findings)
	c.Warnings = findings.Texts(c.Findings)
	if (c.Fault == "" || c.Disconnected) && (r.custodian.Trouble(r.local) != "" || r.custodian.HasAnotherDatabase()) {
		c.Fault, c.Disconnected = cmp.Or(c.Fault, "it does not have the data of the cluster"), false
	}
	if c.Copy != nil {
		if c.Fault != "" {
			c.Fault += "; "
		}
		c.Fault, c.Disconnected = c.Fault+"it is being copied, "+copied(*c.Copy), false
	}
	return &c
}

// copied says how far a copy has got.
func copied(p failover.CopyProgress) string {
	if p.TotalBytes <= 0 {
		return fmt.Sprintf("%d MB so far", p.DoneBytes/1e6)
	}
	return fmt.Sprintf("%d of %d MB", p.DoneBytes/1e6, max(p.DoneBytes, p.TotalBytes)/1e6)
}

// own returns the readiness of this node.
func (r *Reports) own() peers.Readiness {
	now, others := time.Now(), r.peers.Snapshot()
	own := peers.Readiness{Heartbeat: r.driver.Heartbeat(), Database: r.Condition(), Applied: r.fsm.Applied(),
		CheckTimeout: r.times.Load().settings.CheckTimeout, Strain: r.strain.Load(),
		Ordered: r.ordered.Load(), MoveStep: r.moveStep.Load(), RoundTrips: r.calls.Meter.Paths(), At: now}
	if r.cfg.Fitness != nil {
		own.Fitness = r.cfg.Fitness()
	}
	if r.archiveNote != nil {
		own.Archive = r.archiveNote()
	}
	own.Storage, own.Restarting = cmp.Or(r.disk.Full(), own.Storage), r.operations.restarting()
	own.BacksUp, own.Slots = r.operations.backsUp(), r.operations.slots()
	if own.Database != nil {
		own.Restart = cmp.Or(own.Restart, own.Database.RestartFault)
	}
	var fault, starting, leaving string
	if _, _, unread := r.ledger.Facts(metadata.AllEpochs); errors.Is(unread, failover.ErrStarting) {
		starting = "its database is starting"
	}
	if own.Database != nil && !own.Database.Disconnected {
		fault = own.Database.Fault
	}
	if slices.Contains(consensus.Rules(r.cluster.State()).Leaving, r.local) { // without the nodes that a move retires
		leaving = "it is being removed"
	}
	backlog, shutOut, status := r.backlog(own.Database), others.ShutOut(r.local, r.raft.Voters), r.driver.Status()
	own.AwaitsLeader = r.custodian.lacksLog.Load() && own.Storage+starting+leaving+shutOut+backlog == "" &&
		r.databaseWorks()

	others.Publish(&own, r.times.Load().Heartbeat/2)
	own.Handover, own.Progress = status.Handover, r.operations.ofDatabase()
	if status.Role == protocol.RolePrimary {
		table := r.table()
		own.Detour, own.Postponed = table.Detour(), status.Postponed
		own.Progress = append(own.Progress, r.operations.ofPrimary(table, own)...)
	}
	if ago := now.Sub(status.Resigned); ago < succession.Window {
		own.Resigned = []time.Duration{ago}
	}
	own.Obstacle = cmp.Or(own.Storage, fault, starting, leaving, shutOut, backlog)
	if own.CoolsDown = own.Obstacle == "" && now.Before(status.CoolDownUntil); own.CoolsDown {
		own.Obstacle = "it has failed lately, and cools down for " + status.CoolDownUntil.Sub(now).Round(time.Second).String()
	}
	return own
}

// databaseWorks reports whether this node has the cluster's database, and that lacks at most a primary.
func (r *Reports) databaseWorks() bool {
	var c failover.Condition
	if db, reports := r.database.(failover.ConditionReporter); reports {
		c = db.Condition()
	}
	return (c.Fault == "" || c.Disconnected) && c.Copy == nil && !r.custodian.HasAnotherDatabase()
}

// backlog describes how far the replay of this node's database is behind. It returns "" if the replay keeps up.
func (r *Reports) backlog(db *failover.Condition) string {
	if db == nil {
		return ""
	}
	end := uint64(r.driver.Status().Position.LSN)
	r.mu.Lock()
	defer r.mu.Unlock()
	waited := r.replay.Observe(time.Now(), end, end-min(end, db.ReplayLag))
	if db.ReplayLag > maxReplayLag && waited >= maxReplayWait {
		return fmt.Sprintf("its replay is %d LSNs behind, and at least %v", db.ReplayLag, waited.Round(time.Second))
	}
	return ""
}

// Of returns the readiness of a node, which may be this one. It returns false if that node has reported none lately.
func (r *Reports) Of(id protocol.NodeID) (peers.Readiness, bool) {
	if id == r.local {
		return r.own(), true
	}
	return r.peers.Snapshot().Report(id)
}

// Distances returns the round trips between all nodes.
func (r *Reports) Distances() plan.Distances { return r.peers.Distances() }

// UseTable takes the function with which the driver builds its table, so that all decisions go by the same one.
func (r *Reports) UseTable(table func() succession.Table) { r.table = table }

// Describe adds what the nodes have reported to the table of the driver's planner.
func (r *Reports) Describe(t *succession.Table) {
	t.CheckTimeout = r.times.Load().Heartbeat
	t.Between, t.Firm, t.Distance = r.Distances().Between, r.calls.Meter.Firm(), r.calls.DistanceOf(t.Quorum)
	t.Running = r.operations.running()
	if t.Promoting {
		t.Backlog = r.backlog(r.Condition())
	}
	for id, n := range t.Nodes {
		if n.Priority = r.roster.Priority(id); id == r.local {
			n.Slots = r.operations.slots()
		}
		t.Nodes[id] = n
	}
	r.peers.Snapshot().Describe(t, r.cluster.State().History())
}

// Obstacle implements failover.Readiness.
func (r *Reports) Obstacle(id protocol.NodeID) string {
	if last, reported := r.Of(id); reported {
		return last.Obstacle
	}
	return r.peers.Snapshot().ShutOut(id, r.raft.Voters) // a firewall keeps its report away too
}

// Refresh implements failover.Readiness.
func (r *Reports) Refresh(ctx context.Context, id protocol.NodeID) error {
	_, err := r.peers.Ask(ctx, id)
	return err
}
