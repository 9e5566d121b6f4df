package ha

import (
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Nodes returns what this node knows about all configured and registered nodes, and
// about those that gossip has found, by ID.
func (n *Node) Nodes() []NodeInfo {
	driver := n.core.Driver.Status()
	leader, _ := n.core.Consensus.Leader()
	infos := make(map[protocol.NodeID]*NodeInfo)
	info := func(id protocol.NodeID) *NodeInfo {
		if infos[id] == nil {
			infos[id] = &NodeInfo{NodeID: id, Role: protocol.RoleReplica, LastSeenMS: -1}
		}
		return infos[id]
	}
	for i, addr := range n.config.Nodes {
		info(protocol.NodeID(i + 1)).Address = addr
	}
	removed := map[protocol.NodeID]bool{}
	n.core.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			removed[c.NodeID] = c.Identity == "" && c.Removed
		}
		for _, m := range s.Members() {
			info(m.NodeID).DatabaseAddress = m.Address
		}
	})
	for _, id := range n.core.Consensus.Voters() {
		info(id).Voter = true
	}
	rules := n.Rules()
	for _, m := range rules.Witnesses {
		info(m.NodeID).Witness = true
	}
	for _, m := range rules.Maintenance {
		info(m.NodeID).Maintenance = true
	}
	for _, m := range n.gossip.Members() {
		i := info(m.NodeID)
		i.Address, i.APIAddress, i.Version, i.Alive = m.Addr, m.APIAddr, m.Version, m.Alive
		i.Role, i.Epoch, i.LSN = m.Heartbeat.Role, m.Heartbeat.Epoch, m.Heartbeat.WALLSN
		i.RTTUS, i.Condition = m.RTT.Microseconds(), apiview.ReportedCondition(m, time.Now())
		if !m.Seen.IsZero() {
			i.LastSeenMS = time.Since(m.Seen).Milliseconds()
		}
		if r, known := n.core.Reports.Of(m.NodeID); known && m.Alive {
			addReadiness(i, m, r)
		}
	}
	self, h := info(n.config.NodeID), n.core.Driver.Heartbeat()
	self.Alive, self.LastSeenMS, self.Version, self.APIAddress = true, 0, n.config.Version, n.config.APIAddr
	self.Role, self.Epoch, self.LSN, self.Condition = h.Role, h.Epoch, h.WALLSN, n.condition()

	all := make([]NodeInfo, 0, len(infos))
	for id, i := range infos {
		if removed[id] && id != n.config.NodeID {
			continue
		}
		i.Leader, i.Primary, i.Priority = id == leader, id == driver.Primary, n.core.Roster.Priority(id)
		switch { // the role in a heartbeat may be older than the last change of the primary
		case i.Primary:
			i.Role = protocol.RolePrimary
		case i.Role == protocol.RolePrimary:
			i.Role = protocol.RoleReplica
		}
		all = append(all, *i)
	}
	apiview.SetLags(all)
	apiview.SetRoundTrips(all, n.config.NodeID, n.core.Reports.Distances())
	return all
}

// addReadiness completes what gossip knows about a node. Without UDP, gossip has only old heartbeats and no reports.
func addReadiness(i *NodeInfo, m gossip.Member, r core.Readiness) {
	i.NotReady = r.Obstacle
	if r.At.After(m.Reported) {
		i.Condition = apiview.Condition(r.Database)
	}
	if r.At.After(m.Seen) {
		i.Role, i.Epoch, i.LSN = r.Heartbeat.Role, r.Heartbeat.Epoch, r.Heartbeat.WALLSN
		i.LastSeenMS = time.Since(r.At).Milliseconds()
	}
}
