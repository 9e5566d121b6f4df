package fakenode

import (
	"context"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
)

// Upgrade implements httpapi.Backend. No fake node has had one.
func (n *Node) Upgrade() api.Upgrade { return api.Upgrade{Nodes: []api.UpgradeNode{}} }

// BeginUpgrade implements httpapi.Backend.
func (n *Node) BeginUpgrade(context.Context, api.BeginUpgrade) (api.Upgrade, error) {
	return api.Upgrade{}, &fsm.RefusedError{Reason: "this node has no database that it can upgrade"}
}

// CancelUpgrade implements httpapi.Backend.
func (n *Node) CancelUpgrade(context.Context) (api.Upgrade, error) {
	return api.Upgrade{}, &fsm.RefusedError{Reason: "no upgrade is under way"}
}
