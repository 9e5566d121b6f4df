package core

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrClone is returned at the start of a node whose state directory was copied from a node that still ran.
var ErrClone = errors.New("the state directory is a clone")

// checkStart returns an error if this directory is a clone, or another copy of it was started since.
func (t *membership) checkStart(others map[protocol.NodeID]peers.Introduction) error {
	local := t.local
	if err := t.checkClone(others); err != nil {
		return errors.Join(err, t.ledger.Save(func(*ledger.Memo) {}))
	}
	if mark, own := t.ledger.Starts(); mark.Outdates(own) {
		return fmt.Errorf("%w: node %s was started %d times, the last time at %s, and the directory knows of %d. Use the "+
			"latest directory, or empty this one and run `aiondb-ha node replace %s` on another node",
			ErrOldCopy, local, mark.Starts, mark.Address, own.Starts, local)
	}
	return nil
}

// checkClone returns an error if this node has a new address, and still runs at the old one. That is stored,
// because the original may be down at the next start.
//
// It looks once, when it meets a node that has not moved along. Clones that meet only each other do no harm.
func (t *membership) checkClone(others map[protocol.NodeID]peers.Introduction) error {
	old, original := t.ledger.Moved()
	for id, other := range others {
		if old == "" || other.Custody != nil && Relocated(other.Nodes, other.Custody.Members) &&
			slices.Contains(other.Nodes, t.cfg.Address) || t.peers.Removed(id) {
			continue
		}
		ctx, cancel := context.WithTimeout(t.life, t.calls.Distance().Answer())
		if t.cfg.Port.Twin(ctx, old) {
			original = old
		}
		cancel()
		t.ledger.NoteOriginal(original)
		break
	}
	if original == "" {
		return nil
	}
	return fmt.Errorf("%w: node %s ran at %s with the same ID when it was started. Empty it, and add this machine with a "+
		"new ID. To move the node here, stop it there, and copy its directories again", ErrClone, t.local, original)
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
