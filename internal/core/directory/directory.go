// Package directory keeps the identity of a state directory, which tells the cluster whether it is still a voter.
package directory

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/custody"
)

// Directory holds the identity of the state directory, and whether the node takes part in Raft and in ballots.
type Directory struct {
	store      func(Identity) error
	identified func(Identity) // is told each identity before anybody can read it
	saving     chan struct{}  // semaphore: one write at a time
	identity   upkeep.Shared[Identity]
	Waiting    upkeep.Shared[string]         // why the node takes no part; "": it does
	Pledging   upkeep.Shared[custody.Pledge] // holds already, and is not stored yet
}

// New returns a Directory without an identity. store writes an identity durably.
func New(store func(Identity) error, identified func(Identity)) *Directory {
	return &Directory{store: store, identified: identified, saving: make(chan struct{}, 1)}
}

// Own returns the identity that was last stored.
func (d *Directory) Own() Identity { return d.identity.Load() }

// Waits returns why the node takes no part in the cluster, "" if it does.
func (d *Directory) Waits() string { return d.Waiting.Load() }

// Is takes an identity that is durable.
func (d *Directory) Is(identity Identity) {
	d.identified(identity)
	d.identity.Store(identity)
}

// Save stores the identity, durably before anything relies on it.
func (d *Directory) Save(identity Identity) error {
	return d.Amend(func(i *Identity) { *i = identity })
}

// Amend is Save for a change of the current identity.
func (d *Directory) Amend(change func(*Identity)) error {
	d.saving <- struct{}{}
	defer func() { <-d.saving }()
	identity := d.Own()
	change(&identity)
	if err := d.store(identity); err != nil {
		return fmt.Errorf("store the identity of this node: %w", err)
	}
	d.Is(identity)
	return nil
}

// Pledge returns what binds the directory, zero if nothing does.
func (d *Directory) Pledge() custody.Pledge {
	if taken := d.Pledging.Load(); taken.Epoch != 0 { // it is cleared after the identity has it, so it is read first
		return taken
	}
	return d.Own().Pledged
}
