package remains

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Everywhere returns all HA addresses at which the remains or the settings know a node, with or without a vote.
func (s Survey) Everywhere(configured []string) []string {
	all := slices.Concat(append(slices.Collect(maps.Values(s.Addresses(nil))), configured)...)
	for _, server := range s.servers {
		all = append(all, string(server.Address))
	}
	for _, c := range s.State.MemberChanges() {
		if c.Address != "" {
			all = append(all, c.Address)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Ask adds what a running node knows to views, if it takes part in the same cluster. It returns the addresses of
// the members that this node knows.
func (s Survey) Ask(ctx context.Context, nodes failover.Peers, id protocol.NodeID,
	views map[protocol.NodeID]custody.View) (addresses []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, pace.Near.Work()) // nothing is measured, and it may be far
	defer cancel()
	other, err := peers.AskIntroduction(ctx, nodes, id)
	switch {
	case err != nil || !other.Joined || custody.Strangers(s.Cluster, other.ClusterID()):
		return nil, err
	case id == s.Node:
		return nil, fmt.Errorf("it is node %s too, so this directory is a copy", id)
	}
	view := custody.View{Side: other.Side()}
	for _, seat := range other.Seats {
		view.Changed = max(view.Changed, seat.Revision)
	}
	if r := other.Custody; r != nil {
		view.Voters, view.Leader, view.Index = r.Voters, r.Leader, r.Index
		addresses = slices.Collect(maps.Values(r.Members))
		for _, mark := range r.Marks {
			if mark.Address != "" {
				addresses = append(addresses, mark.Address)
			}
		}
	}
	if other.Dismissed == nil {
		views[id] = view
	}
	return addresses, nil
}

// Recoverable returns an error if the nodes that were asked know a reason against a recovery.
func (s Survey) Recoverable(views map[protocol.NodeID]custody.View) error {
	own := custody.View{Side: s.Side, Voters: s.Voters, Index: s.Index}
	for _, c := range s.State.MemberChanges() {
		own.Changed = max(own.Changed, c.Revision)
	}
	return custody.Recoverable(s.Node, own, views)
}
