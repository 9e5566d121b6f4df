package core

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// chosen returns the timing for a timeout that the cluster has chosen. The database is checked as often as ever,
// because that takes no other node.
func (k *Timekeeper) chosen(timeout time.Duration, why string) fsm.Timing {
	return fsm.Timing{CheckInterval: pace.Tick, CheckTimeout: timeout, ElectionTimeout: timeout * 12 / 5,
		Automatic: true, Gentle: true, Mark: k.cluster.Mark(why)}
}

// Latest returns the latest timing that this node knows: the committed one, or its own if that is newer. After a
// restart, the state may lack the committed one until there is a leader.
func (k *Timekeeper) Latest() fsm.Timing {
	latest, _ := k.latest(k.times.Load())
	return latest
}

// latest is Latest for a timing of this node. It also returns the revision if the result is the committed timing.
func (k *Timekeeper) latest(own *times) (_ fsm.Timing, revision uint64) {
	committed, revision := k.cluster.State().Timing()
	if revision == 0 || revision < own.revision || own.basisAt(committed, revision).Commits(revision) {
		return own.timing(), 0
	}
	return committed, revision
}

// measurements returns what the voters have reported, and the nodes that are about to get a vote.
func (k *Timekeeper) measurements() plan.Measurements {
	m := plan.Measurements{Local: k.local, Voters: slices.Clone(k.raft.Voters()), Witnesses: k.cluster.Rules().Witnesses,
		Strains: map[protocol.NodeID]plan.Strain{k.local: k.strain.Load()}, Distances: k.peers.Distances()}
	others := k.peers.Snapshot()
	for _, id := range k.cluster.Listed() {
		if r, reports := others.Report(id); reports {
			m.Strains[id] = r.Strain
		}
	}
	s := k.cluster.State()
	orders := plan.Members{Changes: s.MemberChanges(), Move: s.Move(),
		View: plan.View{Voters: m.Voters, Listed: k.cluster.Listed()}}
	for _, id := range orders.Goal() {
		if _, runs := m.Strains[id]; runs && !slices.Contains(m.Voters, id) {
			m.Voters = append(m.Voters, id)
		}
	}
	return m
}

// arriving returns those of some nodes that have no vote, or whose databases are being copied.
func (k *Timekeeper) arriving(nodes []protocol.NodeID) []protocol.NodeID {
	voters, others := k.raft.Voters(), k.peers.Snapshot()
	return slices.DeleteFunc(nodes, func(id protocol.NodeID) bool {
		r, _ := others.Report(id)
		if id == k.local {
			r.Database = k.reports.Condition()
		}
		return slices.Contains(voters, id) && (r.Database == nil || r.Database.Copy == nil)
	})
}

// PrimaryTimeout returns the health check timeout that the primary uses, 0 if that is unknown.
func (k *Timekeeper) PrimaryTimeout() time.Duration {
	primary := k.driver.Status().Primary
	if primary == k.local {
		return k.Settings().CheckTimeout
	}
	r, _ := k.peers.Snapshot().Report(primary)
	return r.CheckTimeout
}

// choose observes the cluster for plan.Chooser, and carries out its choice unless the timeout is pinned.
func (k *Timekeeper) choose() error {
	if k.dir.Waits() != "" {
		return nil
	}
	own, status := k.times.Load(), k.driver.Status()
	latest, revision := k.latest(own)
	s := plan.Situation{Measurements: k.measurements(), Now: time.Now(), Epoch: status.Epoch,
		Timeout: latest.CheckTimeout, Own: own.settings.CheckTimeout, Trailing: k.peers.Snapshot().Trailing(),
		Arriving: k.arriving(append(k.cluster.Listed(), k.local)), Heirs: k.reports.table().Heirs()}
	leader, _ := k.raft.Leader()
	if leader == status.Primary && (leader != k.local || status.Role == protocol.RolePrimary) {
		s.Primary = leader
	}
	k.gauge(s, leader)
	choice, before := k.chooser.Next(s), k.choice.Load()
	k.choice.Store(choice)
	if warning := k.Warning(); warning != "" && before.Short.Cause == "" && before.SlowDisk == protocol.NoNode {
		k.log.Warn(warning)
	}
	if choice.Do == "" || !latest.Automatic {
		return nil
	}
	wanted := k.chosen(choice.Timeout, choice.Why)
	if choice.Do == plan.ResetChoice {
		return k.inTurn(k.life, func(context.Context) error {
			if k.times.Load() != own { // such as by an operator's reset
				return nil
			}
			_, err := k.useTiming(&directory.AdoptedTiming{Timing: wanted, Revision: max(revision, own.revision), Reset: true})
			return err
		})
	}
	if revision == 0 { // the timing of this node is committed first
		return nil
	}
	if err := k.commit(wanted, revision); err != nil || !k.Latest().At.Equal(wanted.At) {
		return err
	}
	k.announce(fmt.Sprintf("the cluster has chosen a health check timeout of %v instead of %v: %s", choice.Timeout,
		latest.CheckTimeout, choice.Why))
	return nil
}

// gauge passes the latest delays to the chooser, and publishes the strain of this node.
func (k *Timekeeper) gauge(s plan.Situation, leader protocol.NodeID) {
	for id, late := range k.raft.TakeDelays() {
		k.chooser.Beat(s, id, late)
	}
	// The first primary creates its database, which says nothing about the disk at work.
	if took := k.disk.TakeSlowest(); k.cluster.State().Established() != 0 || leader == protocol.NoNode {
		k.chooser.Wrote(s, took)
	}
	strain := k.chooser.Strain(s.Now, s.Measurements)
	if strain.Disk > plan.Shortest/(2*plan.WritesPerTimeout) { // among many writes, a rare slow one does not count
		strain.Disk = min(strain.Disk, k.disk.P99())
	}
	strain.Stall = s.Stall(k.peers.Snapshot().Waits())
	k.strain.Store(strain)
	s.Strains[k.local] = strain
}

// Warning returns a warning if the timeout is too short, and the cluster cannot raise it. Otherwise it returns "".
func (k *Timekeeper) Warning() string {
	choice, latest := k.choice.Load(), k.Latest()
	need := choice.Short
	begin := fmt.Sprintf("the health check timeout of %v is too short, because %v: ", latest.CheckTimeout, need)
	switch raised := need.From(latest.CheckTimeout); {
	case !need.Exceeds(latest.CheckTimeout) && choice.SlowDisk != protocol.NoNode:
		return fmt.Sprintf("the health check timeout of %v is too short for the disk of node %s: the cluster chooses no "+
			"longer one for a single disk, so relieve or replace it", latest.CheckTimeout, choice.SlowDisk)
	case !need.Exceeds(latest.CheckTimeout), latest.Automatic && raised > latest.CheckTimeout:
		return ""
	case raised == latest.CheckTimeout:
		return begin + fmt.Sprintf("the cluster chooses no longer one, so remove the cause, or run `aiondb-ha timing set %v`",
			plan.RoundUp(need.Timeout))
	default:
		return begin + fmt.Sprintf("run `aiondb-ha timing auto` to let the cluster choose it, or `aiondb-ha timing reset %v`",
			raised)
	}
}

// Freed returns the timing with which the cluster begins to choose its timeout, at the order of an operator.
func (k *Timekeeper) Freed(mark fsm.Mark) fsm.Timing {
	t := k.chosen(k.measurements().Freed(k.Latest().CheckTimeout))
	if mark.Reason != "" {
		t.Reason = mark.Reason + "; " + t.Reason
	}
	t.Gentle, t.By = false, mark.By
	return t
}

// admits returns why a newcomer must wait for its vote: the timeout has to suit the majorities that it will be part of.
func (k *Timekeeper) admits(id protocol.NodeID) error {
	latest := k.Latest()
	if !latest.Automatic {
		return nil
	}
	m, own := k.measurements(), k.Settings().CheckTimeout
	if _, measured := m.Distances.Between(k.local, id); !measured {
		return fmt.Errorf("the round trip to node %s is not measured yet", id)
	}
	need, timeout := m.Trips(), latest.CheckTimeout
	if need.From(timeout) > timeout || own < timeout && m.TooFar(own) {
		return fmt.Errorf("the timeout is raised first, because %v", need)
	}
	return nil
}

// founding returns the first timing of a new cluster, and whether that is known yet. It is nil if the settings of this
// node pin it. rounds is how often all founders have answered.
func (k *Timekeeper) founding(others map[protocol.NodeID]peers.Introduction, rounds int) (
	_ *directory.AdoptedTiming, known bool) {
	if !k.cfg.Automatic {
		return nil, true
	}
	m := plan.Measurements{Local: k.local, Strains: map[protocol.NodeID]plan.Strain{},
		Distances: k.peers.Distances()}
	var begun *directory.AdoptedTiming // of a founder that has begun
	for i := range k.cfg.Nodes {
		id := protocol.NodeID(i + 1)
		m.Voters, m.Strains[id] = append(m.Voters, id), plan.Strain{}
		if t := others[id].Timing; t != nil && t.Automatic {
			begun = &directory.AdoptedTiming{Timing: k.chosen(plan.Need{Timeout: t.CheckTimeout}.Step(), t.Reason)}
		}
	}
	need, known := m.Founding(rounds)
	if k.cfg.LowCPUPriority && len(m.Voters) > 1 { // a lone founder has built its parts with the shortest timeout
		need = need.WithLowCPUPriority()
	}
	timeout := need.From(plan.Shortest)
	return cmp.Or(begun, &directory.AdoptedTiming{Timing: k.chosen(timeout, need.Reason(timeout))}), known || begun != nil
}
