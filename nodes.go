package ha

import (
	"cmp"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan"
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
		i.RTTUS, i.Condition = m.RTT.Microseconds(), reportedCondition(m, time.Now())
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
	setLags(all)
	setRoundTrips(all, n.config.NodeID, n.core.Reports.Distances())
	return all
}

// addReadiness completes what gossip knows about a node. Without UDP, gossip has only old heartbeats and no reports.
func addReadiness(i *NodeInfo, m gossip.Member, r core.Readiness) {
	i.NotReady = r.Obstacle
	if r.At.After(m.Reported) {
		i.Condition = apiCondition(r.Database)
	}
	if r.At.After(m.Seen) {
		i.Role, i.Epoch, i.LSN = r.Heartbeat.Role, r.Heartbeat.Epoch, r.Heartbeat.WALLSN
		i.LastSeenMS = time.Since(r.At).Milliseconds()
	}
}

// setLags sets how far each node is behind the primary, and sorts the nodes by ID.
func setLags(nodes []NodeInfo) {
	slices.SortFunc(nodes, func(a, b NodeInfo) int { return cmp.Compare(a.NodeID, b.NodeID) })
	i := slices.IndexFunc(nodes, func(n NodeInfo) bool { return n.Primary && n.LastSeenMS >= 0 })
	if i < 0 {
		return
	}
	end := nodes[i].LSN
	for i := range nodes {
		if nodes[i].LastSeenMS < 0 || nodes[i].Witness {
			continue
		}
		var lag uint64
		if nodes[i].LSN < end {
			lag = uint64(end - nodes[i].LSN)
		}
		if c := nodes[i].Condition; c != nil && !nodes[i].Primary {
			lag += c.ReplayLag
		}
		nodes[i].Lag = &lag
	}
}

// setRoundTrips sets the round trips between all pairs of nodes. They replace that of gossip, which lacks long ones.
func setRoundTrips(nodes []NodeInfo, local protocol.NodeID, distances plan.Distances) {
	for i, from := range nodes {
		trips := api.RoundTrips{}
		for _, to := range nodes {
			if trip, measured := distances.Between(from.NodeID, to.NodeID); measured && from.NodeID != to.NodeID {
				trips[to.NodeID] = max(trip.Microseconds(), 1)
			}
		}
		if len(trips) > 0 {
			nodes[i].RoundTrips, nodes[i].RTTUS = &trips, cmp.Or(trips[local], from.RTTUS)
		}
	}
}

// versions returns the versions of the nodes that are alive.
func versions(nodes []NodeInfo) []string {
	all := []string{} // in JSON an empty list, not null
	for _, n := range nodes {
		if n.Alive && !slices.Contains(all, n.Version) {
			all = append(all, n.Version)
		}
	}
	slices.Sort(all)
	return all
}
