package consensus

import (
	"errors"

	"github.com/hashicorp/raft"
)

// Compact takes a snapshot and deletes the log up to there, except for its last keep entries, or
// for fewer if Raft's configuration says so. It returns when that is done. Close and Restart end
// it with raft.ErrRaftShutdown. Calls must not overlap.
func (c *Consensus) Compact(keep uint64) error {
	c.compacting.Store(true)
	defer c.compacting.Store(false)
	r := c.Raft()
	usual := r.ReloadableConfig().TrailingLogs
	c.transport.retune(r, func(is *raft.ReloadableConfig) { is.TrailingLogs = min(keep, usual) })
	defer c.transport.retune(r, func(is *raft.ReloadableConfig) { is.TrailingLogs = usual })
	if err := r.Snapshot().Error(); !errors.Is(err, raft.ErrNothingNewToSnapshot) { // the next entry changes that
		return err
	}
	return nil
}
