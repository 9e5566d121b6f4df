package consensus

import "context"

// Stand makes this node a candidate now. A leader calls it after Restart, because the others would wait for it
// until their heartbeat timeout.
func (c *Consensus) Stand(ctx context.Context) error { return c.transport.standNow(ctx) }
