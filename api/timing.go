package api

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// TimingReset is the result of Client.ResetTiming and Client.AutoTiming.
type TimingReset struct {
	Timing
	Missed []protocol.NodeID `json:"missed"` // members that have not confirmed it
	// Gradual is set if there was a primary. The timing is committed, and the nodes adopt it one after the other.
	Gradual bool `json:"gradual,omitempty"`
}

// ResetTiming makes all nodes that answer use a timing at once. It needs no quorum, and is the way back from a
// timing with which no leader lasts. Writes wait for the election that follows. Beside a working primary it does
// what SetTiming does.
func (c *Client) ResetTiming(ctx context.Context, timing Timing, reason string) (r TimingReset, err error) {
	err = c.post(ctx, "/v1/timing/reset", SetTiming{Timing: timing, Reason: reason}, &r)
	return r, err
}

// AutoTiming asks a cluster to choose its timeout.
type AutoTiming struct {
	Reason string `json:"reason"`
}

// AutoTiming lets the cluster choose its timeout from now on, and returns the first choice. The nodes adopt that as
// with ResetTiming, so it needs no primary.
func (c *Client) AutoTiming(ctx context.Context, reason string) (r TimingReset, err error) {
	err = c.post(ctx, "/v1/timing/auto", AutoTiming{Reason: reason}, &r)
	return r, err
}
