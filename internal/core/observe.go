package core

import (
	"slices"

	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/progress"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Observe adds what the owners know to a snapshot that has the voters.
func (n *Node) Observe(s *findings.Snapshot) {
	local := n.cfg.Local
	for _, id := range slices.Compact(slices.Sorted(slices.Values(append([]protocol.NodeID{local}, s.Voters...)))) {
		if r, known := n.Reports.Of(id); known {
			s.Reports = append(s.Reports, r.ForFindings(id))
		}
	}
	for _, r := range n.Replicas.All() {
		s.NonVoters = append(s.NonVoters, findings.Replica{Node: r.Node, Cut: r.Cut, Behind: r.Behind})
	}
	for _, c := range n.cluster.State().MemberChanges() {
		if c.Identity != "" && !c.Removed {
			s.Replaced = append(s.Replaced, c.NodeID)
		}
	}
	s.Timeouts.Used, s.Timeouts.Latest = n.Timing.Settings().CheckTimeout, n.Timing.Latest().CheckTimeout
	if committed, there, adopted := n.Timing.Committed(); there {
		s.Timeouts.Committed, s.Timeouts.Adopted = &committed, adopted
	}
	s.Permit, s.Waiting, s.Running = n.Orders.PendingPermit(), n.Waiting(), n.operations.running()
	s.Noted = slices.Concat(s.Noted,
		findings.Each(findings.TimeoutTooShort, protocol.NoNode, n.Timing.Warning()),
		findings.Each(findings.RaftLogUnwritable, local, n.Disk.Full()),
		findings.Each(findings.StateTooLarge, local, n.Disk.SizeWarning()),
		n.Members.Pending(),
		findings.Each(findings.UpgradeUnfinished, protocol.NoNode, n.Upgrades.Warning()),
		n.Custodian.Troubles(), n.Recoverer.Warnings(), n.Roster.Downgraded())
}

// Operations describes the operations that run or wait, as far as this node knows.
func (n *Node) Operations() []ops.Progress {
	s := n.cluster.State()
	v := progress.View{Running: n.operations.runningIn(s), Changes: s.MemberChanges(), Upgrade: metadata.LastUpgrade(s),
		Primary: n.Driver.Status().Primary, Voters: n.Consensus.Voters(), Goal: s.Move().Voters}
	v.Timing, _ = s.Timing()
	for _, id := range slices.Sorted(slices.Values(n.cluster.Listed())) {
		r, known := n.Reports.Of(id)
		if !known {
			continue
		}
		report := progress.Report{Node: id, Told: r.Progress, Handover: r.Handover, Postponed: r.Postponed,
			MoveStep: r.MoveStep, CheckTimeout: r.CheckTimeout}
		if r.Database != nil && r.Database.Copy != nil {
			report.Copied = copied(*r.Database.Copy)
		}
		v.Reports = append(v.Reports, report)
	}
	return v.List()
}
