package api

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Verdict is how the cluster is, and what to do about it.
type Verdict struct {
	// Tone is "good", "warn", or "bad" if writes do not work.
	Tone    string   `json:"tone"`
	Title   string   `json:"title"`
	Next    string   `json:"next"`    // what to do first; "" if the tone is good
	Reasons []string `json:"reasons"` // what each node warns of, in its own words
	// Severity is how urgent that is. It is absent if the tone is good.
	Severity protocol.Severity `json:"severity,omitempty"`
	// Findings has those of all nodes by severity, and causes before their effects. It is nil before release 0.1.5.
	Findings []protocol.Finding `json:"findings"`
}

// Verdict returns the verdict of a node, with its status at that moment. Unlike for Status, the node asks the others,
// and waits about a second for one that hangs.
func (c *Client) Verdict(ctx context.Context) (Verdict, Status, error) {
	var overview struct {
		Verdict Verdict `json:"verdict"`
		Status  Status  `json:"status"`
	}
	err := c.get(ctx, "/v1/overview", nil, &overview)
	return overview.Verdict, overview.Status, err
}
