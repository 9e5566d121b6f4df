package core

import (
	"context"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxFailovers bounds the failovers that a node returns, the latest ones.
const maxFailovers = 20

// Failovers returns the latest failovers in the journals of all members, oldest first. silent has the reasons why
// members did not return theirs.
func (n *Node) Failovers(ctx context.Context) (all []failover.Failover, silent map[protocol.NodeID]error) {
	ctx, cancel := context.WithTimeout(ctx, n.calls.Distance().Answer())
	defer cancel()
	others, silent := peers.AskEach(n.cfg.Local, n.cluster.Listed(),
		func(id protocol.NodeID) ([]failover.Failover, error) {
			return peers.Ask[[]failover.Failover](ctx, n.cfg.Peers, id, protocol.ForwardFailovers)
		})
	journals := slices.AppendSeq([][]failover.Failover{n.ownFailovers()}, maps.Values(others))
	return newest(failover.MergeFailovers(journals...)), silent
}

func (n *Node) ownFailovers() []failover.Failover {
	return newest(failover.Failovers(n.cfg.Local, n.Driver.Journal(0)))
}

func newest(all []failover.Failover) []failover.Failover { return all[max(0, len(all)-maxFailovers):] }
