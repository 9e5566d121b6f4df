package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/failstop"
)

// CheckWrite makes the node fail if err, the result of a write beside Raft's stores, means that the disk is broken.
// what completes "cannot …". CheckWrite returns err.
func (c *Consensus) CheckWrite(what string, err error) error {
	return c.transport.failure.Check(what, err)
}

// Err returns why this node has failed, or nil; see Options.Failed.
func (c *Consensus) Err() error { return c.transport.failure.Err() }

// stopAtFailure ends Raft and the transport when the node fails. That ends every wait for Raft's main loop.
func (c *Consensus) stopAtFailure() {
	select {
	case <-c.transport.failure.Done():
		c.transport.run.Load().Shutdown()
		_ = c.transport.Close() // Consensus.Close returns the error
	case <-c.done:
	}
}

// checkedLog reports the failure of an asynchronous append at once. Raft would notice it only with the next entry.
type checkedLog struct {
	*replacedLog
	failure *failstop.Latch
}

// StoreLogs implements raft.LogStore.
func (l checkedLog) StoreLogs(logs []*raft.Log) error {
	return l.failure.Check("append to Raft's log", l.replacedLog.StoreLogs(logs))
}
