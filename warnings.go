package ha

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/internal/raftversion"
	"github.com/aiondb/aiondb-ha/protocol"
)

// survey is a Status without its warnings, and what several of them need.
type survey struct {
	Status
	nodes     []NodeInfo
	readiness []core.Readiness
	lost      []protocol.NodeID // see core.Roster.LostVoters
}

// warnings has all conditions that need the attention of an operator although the node works. The table in
// docs/runbooks/findings.md has a row for each.
var warnings = []struct {
	rows  []string // how the texts begin; … stands for what varies
	texts func(n *Node, s survey) []string
}{
	{[]string{"the database of node … does not serve", "the database of node … warns"},
		func(_ *Node, s survey) []string { return conditionWarnings(s.nodes) }},
	{[]string{"the servers have different versions"},
		func(_ *Node, s survey) []string { return some(serverVersionWarning(s.nodes)) }},
	{[]string{"the primary will not resign"},
		func(_ *Node, s survey) []string { return some(resignationWarning(s.readiness)) }},
	{[]string{"node … warns", "node … is … entries behind in Raft's log"},
		func(_ *Node, s survey) []string { return reportedWarnings(s.NodeID, s.readiness, s.lost) }},
	{[]string{"the primary is far from a write quorum"},
		func(_ *Node, s survey) []string { return some(detourWarning(s.Primary, s.readiness)) }},
	{[]string{"node … accepts no new connection from node …", "the link between node … and node … drops large packets"},
		func(_ *Node, s survey) []string { return linkWarnings(s.readiness) }},
	{[]string{"node … does not answer", "no UDP packet arrives from node …"},
		func(n *Node, s survey) []string {
			return gossipWarnings(time.Now(), n.core.Consensus.Voters(), n.gossip.Members(), s.readiness)
		}},
	{[]string{"the health check timeout of … is too short"},
		func(n *Node, _ survey) []string { return some(n.core.Timing.Warning()) }},
	{[]string{"the disk of the state directory takes no more data"},
		func(n *Node, _ survey) []string { return some(n.core.Disk.Full()) }},
	{[]string{"another program has changed the files …"}, func(n *Node, _ survey) []string { return some(n.logFault()) }},
	{[]string{"the state directory has …"}, func(n *Node, _ survey) []string { return some(n.core.Disk.SizeWarning()) }},
	{[]string{"the list of cluster nodes has …"}, func(n *Node, _ survey) []string { return some(n.listWarning()) }},
	{[]string{"the role command failed …"}, func(n *Node, _ survey) []string { // or what another embedder warns of
		if own := n.warning.Load(); own != nil {
			return some(*own)
		}
		return nil
	}},
	{[]string{"… aiondb-ha is installed than the one that runs"},
		func(n *Node, _ survey) []string { return n.updateWarning() }},
	{[]string{"the new secrets or certificates are unusable", "… certificate expires on …", "… certificate expired on …"},
		func(_ *Node, s survey) []string { return credentialWarnings(s.Credentials) }},
	{[]string{"this node still uses a health check timeout of …", "the settings of this node have …"},
		func(n *Node, _ survey) []string { return n.timingWarnings() }},
	{[]string{"the timing may prevent a primary"},
		func(n *Node, s survey) []string {
			return some(unfitTiming(s.Status, n.core.Timing.Settings().CheckTimeout))
		}},
	{[]string{"node … has no vote yet", "node … is being removed"},
		func(n *Node, _ survey) []string { return n.core.Members.Pending() }},
	{[]string{"the cluster moves to the nodes …", "node …, a replica without a vote, is cut off",
		"node …, a replica without a vote, is far behind"},
		func(n *Node, s survey) []string { return siteWarnings(s.Status, n.core.Replicas.All()) }},
	{[]string{"the upgrade to version … is not finished"},
		func(n *Node, _ survey) []string { return some(n.core.Upgrades.Warning()) }},
	{[]string{"node … belongs to another cluster", "node … keeps data that is not the cluster's", "node … lacks …",
		"node … cannot become primary"}, func(n *Node, _ survey) []string { return n.core.Custodian.Troubles() }},
	{[]string{"node … was lost in the recovery of …", "this node has left its cluster for a recovery"},
		func(n *Node, _ survey) []string { return n.core.Recoverer.Warnings() }},
	{[]string{"node … runs a version that is too old"},
		func(n *Node, _ survey) []string { return n.core.Roster.Downgraded() }},
	{[]string{"this node was built with …"}, func(*Node, survey) []string { return some(raftversion.Warning()) }},
	{[]string{"a permit lets node … become primary"}, func(n *Node, _ survey) []string { return some(n.permitWarning()) }},
	{[]string{"node … has lost its state directory"},
		func(_ *Node, s survey) []string { return lostWarnings(s.Quorum, s.lost) }},
	{[]string{"failover is paused", "too few voters with data answer", "no write can reach a quorum"},
		func(_ *Node, s survey) []string { return ruleWarnings(s.Status) }},
}

// some returns a warning as a list, which is empty if the text is.
func some(text string) []string {
	if text == "" {
		return nil
	}
	return []string{text}
}

// updateWarning returns what SetUpdateWarning has got.
func (n *Node) updateWarning() []string { return some(*cmp.Or(n.update.Load(), new(string))) }

// readiness returns the readiness of this node, and of the other voters that have reported one lately.
func (n *Node) readiness() (all []core.Readiness) {
	for _, id := range slices.Compact(slices.Sorted(slices.Values(append(
		[]protocol.NodeID{n.config.NodeID}, n.core.Consensus.Voters()...)))) {
		if r, known := n.core.Reports.Of(id); known {
			all = append(all, r)
		}
	}
	return all
}

// reportedWarnings returns what the other voters have reported about their files, credentials and logs. Those
// that have lost their state directories take no log, and have a warning of their own.
func reportedWarnings(local protocol.NodeID, voters []core.Readiness, lost []protocol.NodeID) (warnings []string) {
	for _, r := range voters {
		if r.Heartbeat.NodeID == local {
			continue
		}
		for _, text := range append(some(r.Storage), r.Warnings...) {
			warnings = append(warnings, fmt.Sprintf("node %s warns: %s", r.Heartbeat.NodeID, text))
		}
		if r.Behind > 0 && !slices.Contains(lost, r.Heartbeat.NodeID) {
			warnings = append(warnings, behindInRaft(r)+": if that lasts, check its link and its disk")
		}
	}
	return warnings
}

// detourWarning says what a commit takes, if another node is clearly nearer to a write quorum than the primary.
func detourWarning(primary protocol.NodeID, voters []core.Readiness) string {
	for _, r := range voters {
		if r.Heartbeat.NodeID == primary && r.Detour != "" {
			return "the primary is far from a write quorum: " + r.Detour
		}
	}
	return ""
}

// linkWarnings names the links that drop large packets, and the other voters that live but accept no new connection.
func linkWarnings(voters []core.Readiness) (warnings []string) {
	narrow := func(a, b protocol.NodeID) string { return core.NarrowLink(a, b) + core.NarrowCure }
	for _, r := range voters {
		for _, to := range r.Narrow {
			if text := narrow(r.Heartbeat.NodeID, to); !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
	}
	for _, r := range voters {
		for _, to := range r.Closed {
			if slices.Contains(warnings, narrow(r.Heartbeat.NodeID, to)) {
				continue
			}
			warnings = append(warnings, closedLink(r.Heartbeat.NodeID, to)+
				": check the firewalls of the HA port, and the secrets and certificates of both")
		}
	}
	return warnings
}

func closedLink(from, to protocol.NodeID) string {
	return fmt.Sprintf("node %s accepts no new connection from node %s", to, from)
}

// resignationWarning says when the limit of resignations keeps a primary that cannot commit.
func resignationWarning(voters []core.Readiness) string {
	stalled, resigned := protocol.NoNode, 0
	for _, r := range voters {
		resigned += min(len(r.Resigned), 1)
		if r.Heartbeat.Role == protocol.RolePrimary && r.Database != nil && r.Database.CannotCommit {
			stalled = r.Heartbeat.NodeID
		}
	}
	if stalled == protocol.NoNode || resigned < succession.MaxResignations {
		return ""
	}
	return fmt.Sprintf("the primary will not resign although it cannot commit, because %d primaries have resigned within "+
		"%.0f minutes: look for a cause that all nodes share, or stop node %s to replace it", resigned,
		succession.Window.Minutes(), stalled)
}

func behindInRaft(r core.Readiness) string {
	return fmt.Sprintf("node %s is %d entries behind in Raft's log", r.Heartbeat.NodeID, r.Behind)
}

// gossipWarnings names the voters that gossip has found dead, and those that answer only by TCP.
func gossipWarnings(now time.Time, voters []protocol.NodeID, members []gossip.Member,
	reports []core.Readiness) (warnings []string) {
	var tcpOnly []protocol.NodeID
	for _, m := range members {
		i := slices.IndexFunc(reports, func(r core.Readiness) bool { return r.Heartbeat.NodeID == m.NodeID })
		switch {
		case m.Local || !slices.Contains(voters, m.NodeID):
		case slices.ContainsFunc(reports, func(r core.Readiness) bool { return slices.Contains(r.Narrow, m.NodeID) }):
			// It runs, and linkWarnings has the cause.
		case i >= 0 && min(reports[i].At.Sub(reports[i].Since), reports[i].At.Sub(m.Reported)) > pace.Patience:
			tcpOnly = append(tcpOnly, m.NodeID)
		case !m.Alive && now.Sub(m.Seen) > pace.Patience:
			warnings = append(warnings, fmt.Sprintf("node %s does not answer: start it, or repair the network", m.NodeID))
		}
	}
	if len(tcpOnly) > 0 {
		warnings = append(warnings, fmt.Sprintf("no UDP packet arrives from node %s, although TCP works: open the HA "+
			"port for UDP too", protocol.ListNodes(tcpOnly)))
	}
	return warnings
}

// siteWarnings describes a pending move, and the replicas without a vote that would not save the latest commits. The
// texts have no figure that changes, so that the dashboard lists each once for all nodes.
func siteWarnings(s Status, replicas []core.Replica) (warnings []string) {
	if m := s.Move; m != nil {
		warnings = append(warnings, fmt.Sprintf("the cluster moves to the nodes %s: %s", protocol.ListNodes(m.To), m.Step))
	}
	for _, r := range replicas {
		begin := fmt.Sprintf("node %s, a replica without a vote, is ", r.Node)
		if r.Cut {
			warnings = append(warnings, begin+"cut off, so a disaster would lose the commits since then: start it, or "+
				"repair the link between the sites")
		} else if r.Behind > pace.PatienceLong && s.Primary != protocol.NoNode {
			warnings = append(warnings, begin+fmt.Sprintf("far behind, so a disaster would lose over %v of commits: check "+
				"its database, and the bandwidth of its link", pace.PatienceLong))
		}
	}
	return warnings
}

// logFault returns why the Raft log takes no entries after its files were changed, or "".
func (n *Node) logFault() string {
	if err := n.files.Log.Fault(); err != nil {
		return err.Error()
	}
	return ""
}

// lostWarnings returns what to do about the voters that have lost their state directories. To replace
// one, the others need a quorum.
func lostWarnings(q api.Quorum, lost []protocol.NodeID) (warnings []string) {
	for _, id := range lost {
		cure := fmt.Sprintf("run `aiondb-ha node replace %s`", id)
		if q.Voters-len(lost) < q.Needed {
			cure = "too few voters are left to replace it: restore a lost directory, or see `aiondb-ha help recover`"
		}
		warnings = append(warnings, lostDirectory(id)+": "+cure)
	}
	return warnings
}

func credentialWarnings(c CredentialStatus) (warnings []string) {
	if fault := credentialFault(c); fault != "" {
		warnings = append(warnings, "the new secrets or certificates are unusable, the old ones stay in use: "+fault)
	}
	if c.Certificate != nil {
		warnings = append(warnings, some(c.Certificate.Warning)...)
	}
	if c.APICertificate != nil {
		warnings = append(warnings, some(c.APICertificate.Warning)...)
	}
	return warnings
}

// ruleWarnings describes what the rules and the kinds of the voters prevent.
func ruleWarnings(s Status) (warnings []string) {
	if s.Rules.Pause != nil {
		warnings = append(warnings, "failover is paused: no node takes over if the primary is lost")
	}
	if set := s.Rules.WriteSet; set != nil {
		warnings = append(warnings, fmt.Sprintf("too few voters with data answer in time: only these nodes have "+
			"every acknowledged write and can be primary: %s", protocol.ListNodes(set.Complete)))
	}
	if data := s.Quorum.Voters - len(s.Rules.Witnesses); s.Quorum.Voters > 0 && data < s.Quorum.Needed {
		warnings = append(warnings, fmt.Sprintf("no write can reach a quorum: only %d of %d voters have data, %d are needed",
			data, s.Quorum.Voters, s.Quorum.Needed))
	}
	return warnings
}

// listDiffers returns a warning if Config.Nodes, with so many entries, does not list the voters
// that the cluster has committed. Nodes that were added or removed since the first start need not
// be in the list.
func listDiffers(listed int, voters []protocol.NodeID, changes []fsm.MemberChange) string {
	if listed == 0 || len(voters) == 0 {
		return ""
	}
	names := make([]string, len(voters))
	inOne := map[protocol.NodeID]bool{} // nodes that only one of the two has
	for i := range listed {
		inOne[protocol.NodeID(i+1)] = true
	}
	for i, id := range voters {
		names[i] = id.String()
		inOne[id] = !inOne[id]
	}
	for _, c := range changes {
		delete(inOne, c.NodeID)
	}
	for _, is := range inOne {
		if is {
			return fmt.Sprintf("the list of cluster nodes has nodes 1 to %d, but the voters are %s: "+
				"the list is used only at the first start and to find other nodes; give it the same entries on all nodes",
				listed, strings.Join(names, ", "))
		}
	}
	return ""
}

// listWarning is listDiffers for this node.
func (n *Node) listWarning() string {
	var changes []fsm.MemberChange
	n.core.FSM.Read(func(s *fsm.State) { changes = s.MemberChanges() })
	voters := n.core.Consensus.Voters()
	for id := range n.core.Consensus.Addresses() {
		if !slices.Contains(voters, id) { // a founder may have given up its vote
			changes = append(changes, fsm.MemberChange{NodeID: id})
		}
	}
	return listDiffers(len(n.config.Nodes), voters, changes)
}
