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
	usual := r.ReloadableConfig()
	short := usual
	short.TrailingLogs = min(keep, usual.TrailingLogs)
	if err := r.ReloadConfig(short); err != nil {
		return err
	}
	err := r.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		err = nil // the next entry changes that
	}
	return errors.Join(err, r.ReloadConfig(usual))
}
