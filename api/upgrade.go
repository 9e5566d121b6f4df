package api

import (
	"context"
	"net/http"

	"github.com/aiondb/aiondb-ha/protocol"
)

// BeginUpgrade asks the cluster to take its database to a new major version.
type BeginUpgrade struct {
	Version int `json:"version"`
	// Programs is the directory of that version's programs on all machines. Default: each node looks for them.
	Programs string `json:"programs,omitempty"`
	// OnlyRehearse ends the upgrade after its rehearsal, which changes nothing.
	OnlyRehearse bool `json:"only_rehearse,omitempty"`
}

// The phases of an Upgrade.
const (
	UpgradeRehearsing = "rehearsing" // clients go on
	UpgradeConverting = "converting" // clients wait
	UpgradeSwitched   = "switched"   // it is past the point of no return
	UpgradeDone       = "done"       // the new version serves
	UpgradeRehearsed  = "rehearsed"  // only the rehearsal was asked for, and it has passed
	UpgradeWentBack   = "went_back"  // the old version goes on
)

// The stages of an UpgradeNode.
const (
	StageWaiting  = "waiting"
	StageChecked  = "checked"  // it has passed the rehearsal
	StageReady    = "ready"    // it has the data of the new version
	StageUnlinked = "unlinked" // it could not build that data in time
	StageFinished = "finished" // nothing is left for it to do
)

// Upgrade is the last upgrade of the cluster's database.
type Upgrade struct {
	ID      uint64 `json:"id"` // counts the upgrades from 1; 0: there was none
	Version int    `json:"version"`
	Phase   string `json:"phase"`
	Failure string `json:"failure,omitempty"` // why it has gone back
	// Source is the node that converts the data. The others link theirs.
	Source protocol.NodeID `json:"source"`
	Nodes  []UpgradeNode   `json:"nodes"`
}

// UpgradeNode is the progress of one node in an Upgrade.
type UpgradeNode struct {
	NodeID  protocol.NodeID `json:"node_id"`
	Stage   string          `json:"stage"`
	Problem string          `json:"problem,omitempty"` // of its last step
	Notes   []string        `json:"notes,omitempty"`   // what is left for the operator
}

// Upgrade returns the last upgrade, as far as the node knows it.
func (c *Client) Upgrade(ctx context.Context) (u Upgrade, err error) {
	err = c.get(ctx, "/v1/upgrade", nil, &u)
	return u, err
}

// BeginUpgrade returns when the order is stored. If the same upgrade is under way or done, it returns that one.
func (c *Client) BeginUpgrade(ctx context.Context, b BeginUpgrade) (u Upgrade, err error) {
	err = c.post(ctx, "/v1/upgrade", b, &u)
	return u, err
}

// CancelUpgrade makes the upgrade go back. The cluster refuses that after the point of no return.
func (c *Client) CancelUpgrade(ctx context.Context) (u Upgrade, err error) {
	err = c.do(ctx, request{method: http.MethodDelete, path: "/v1/upgrade"}, &u)
	return u, err
}
