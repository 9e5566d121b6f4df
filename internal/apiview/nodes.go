package apiview

import (
	"cmp"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// SetLags sets how far each node is behind the primary, and sorts the nodes by ID.
func SetLags(nodes []api.NodeInfo) {
	slices.SortFunc(nodes, func(a, b api.NodeInfo) int { return cmp.Compare(a.NodeID, b.NodeID) })
	i := slices.IndexFunc(nodes, func(n api.NodeInfo) bool { return n.Primary && n.LastSeenMS >= 0 })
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

// SetRoundTrips sets the round trips between all pairs of nodes. They replace that of gossip, which lacks long ones.
func SetRoundTrips(nodes []api.NodeInfo, local protocol.NodeID, distances plan.Distances) {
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

// Versions returns the versions of the nodes that are alive.
func Versions(nodes []api.NodeInfo) []string {
	all := []string{} // in JSON an empty list, not null
	for _, n := range nodes {
		if n.Alive && !slices.Contains(all, n.Version) {
			all = append(all, n.Version)
		}
	}
	slices.Sort(all)
	return all
}

// Replicas describes the members with data and without a vote.
func Replicas(known []core.Replica) (all []api.Replica) {
	for _, r := range known {
		one := api.Replica{NodeID: r.Node, Connected: !r.Cut}
		if r.Loss != nil {
			one.LossMS = new(r.Loss.Milliseconds())
		}
		all = append(all, one)
	}
	return all
}
