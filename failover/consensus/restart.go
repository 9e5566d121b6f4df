package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
)

// errRestarting is returned for requests during Restart. They may be repeated.
var errRestarting = fmt.Errorf("%w: Raft is being restarted with other timeouts", failover.ErrNotLeader)

// Restart ends Raft and starts it again with conf, because Raft reads some settings only at
// its start. stallLimit replaces Options.StallLimit. The connections, the stores and the
// replicated state stay as they are. For the other nodes, this one is silent for some
// milliseconds. If it leads, its term ends.
//
// It is safe for the same reason as a restart of the process: Raft relies only on what it has
// stored. The promises and the support that Transport has recorded remain.
//
// After an error, Raft may have ended. Call Restart again, or Close. Calls of the two must not
// overlap.
func (c *Consensus) Restart(conf *raft.Config, stallLimit time.Duration) error {
	limited, cancel := context.WithTimeout(context.Background(), quiesceTimeout)
	defer cancel()
	release, err := c.proposals.hold(limited, c.done)
	defer release()
	if err != nil {
		return fmt.Errorf("restart Raft: %w", err)
	}
	if !c.quiesce(errRestarting) {
		return errors.New("restart Raft: it does not answer")
	}
	if c.resume == nil {
		if c.resume = c.transport.inbox.hold(limited.Done()); c.resume == nil {
			return errors.New("restart Raft: it takes no messages")
		}
	}
	old := c.Raft()
	ended := c.transport.run.Load().Shutdown()
	c.transport.outbox.Load().abandon(raft.ErrRaftShutdown)
	if err := ended.Error(); err != nil {
		return fmt.Errorf("restart Raft: end it: %w", err)
	}
	committed := &c.transport.snapshots.committed
	committed.Store(max(committed.Load(), old.CommitIndex(), old.AppliedIndex()))
	if err := c.transport.log.settle(limited.Done()); err != nil {
		return fmt.Errorf("restart Raft: %w", err)
	}
	snapshots, err := c.stores.Snapshots.List()
	if err != nil {
		return fmt.Errorf("restart Raft: list the snapshots: %w", err)
	}
	conf.NoSnapshotRestoreOnStart = len(snapshots) > 0 && snapshots[0].Index <= c.state.Applied()
	c.transport.outbox.Store(newOutbox(context.Background(), c.transport.inner))
	r, err := c.newRaft(conf)
	if err != nil {
		return fmt.Errorf("restart Raft: %w", err)
	}
	c.transport.stallLimit.Store(int64(stallLimit))
	c.transport.forgetSilences()
	c.transport.raft.Store(r)
	c.mu.Lock()
	c.refused, c.answered = nil, nil
	c.mu.Unlock()
	c.resume()
	c.resume = nil
	return nil
}

// openTransport is the transport as Raft uses it. Raft would close it at its end.
type openTransport struct{ *Transport }

// Close does nothing.
func (openTransport) Close() error { return nil }
