package core

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrClone is returned at the start of a node whose state directory was copied from a node that still ran.
var ErrClone = errors.New("the state directory is a clone")

// identified is told every identity of the directory, the first before any other call.
func (c *Custodian) identified(own Identity) {
	cfg := &c.cfg
	cfg.Port.SetCluster(own.ClusterID())
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.memo.Directory != own.ID {
		if c.memo = (Memo{Directory: own.ID}); cfg.Memo.Directory == own.ID {
			c.memo = cfg.Memo
		}
		if c.memo.Address != cfg.Address {
			c.movedFrom = c.memo.Address
		}
	}
	if c.memo.Since != own.Since { // it has joined, or was recovered
		c.memo.Since, c.memo.Committed, c.memo.Original = own.Since, 0, ""
	}
}

// checkStart returns an error if this directory is a clone, or another copy of it was started since.
func (c *Custodian) checkStart(others map[protocol.NodeID]introduction) error {
	local := c.cfg.Local
	if err := c.checkClone(others); err != nil {
		return errors.Join(err, c.save(func(*Memo) {}))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if mark := c.marks[local]; mark.Outdates(c.memo.Mark) {
		return fmt.Errorf("%w: node %s was started %d times, the last time at %s, and the directory knows of %d. Use the "+
			"latest directory, or empty this one and run `aiondb-ha node replace %s` on another node",
			ErrOldCopy, local, mark.Starts, mark.Address, c.memo.Starts, local)
	}
	return nil
}

// checkClone returns an error if this node has a new address, and still runs at the old one. That is stored,
// because the original may be down at the next start.
//
// It looks once, when it meets a node that has not moved along. Clones that meet only each other do no harm.
func (c *Custodian) checkClone(others map[protocol.NodeID]introduction) error {
	var old, original string
	c.locked(func() { old, original = c.movedFrom, c.memo.Original })
	for id, other := range others {
		if old == "" || other.Custody != nil && Relocated(other.Nodes, other.Custody.Members) &&
			slices.Contains(other.Nodes, c.cfg.Address) || c.roster.removed(id) {
			continue
		}
		ctx, cancel := context.WithTimeout(c.life, joinTimeout)
		if c.cfg.Port.Twin(ctx, old) {
			original = old
		}
		cancel()
		c.locked(func() { c.movedFrom, c.memo.Original = "", original })
		break
	}
	if original == "" {
		return nil
	}
	return fmt.Errorf("%w: node %s ran at %s with the same ID when it was started. Empty it, and add this machine with a "+
		"new ID. To move the node here, stop it there, and copy its directories again", ErrClone, c.cfg.Local, original)
}

// started counts this start. A node with a full disk starts uncounted.
func (c *Custodian) started() {
	if err := c.save(func(m *Memo) { m.Starts, m.Address = m.Starts+1, c.cfg.Address }); err != nil {
		c.cfg.Logger.Warn("cannot store that this node was started", "error", err)
	}
}

// Relocated reports whether a list of nodes has none of the addresses that Raft has stored for the members. All
// machines were moved or cloned then, and the originals may still run at the stored addresses.
func Relocated(nodes []string, members map[protocol.NodeID]string) bool {
	for _, address := range members {
		if slices.Contains(nodes, address) {
			return false
		}
	}
	return len(nodes) > 0 && len(members) > 0
}
