package custody

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Pledge binds a directory to a recovery whose state it does not have yet. The directory has left its cluster: its
// floor is at Epoch, it asks for no votes, and it hears only nodes that have that state. One of them sends it as a
// snapshot. The zero value means that there is no pledge.
//
// The nodes that remain after a disaster pledge themselves before the recovery, and the lost ones when they return.
type Pledge struct {
	Epoch protocol.Epoch `json:"epoch"` // see Recovery
	Index uint64         `json:"index"`
}

// maxPledgeLead bounds how far a pledge raises a floor. It never sinks, so one wrong message could use up all epochs.
const maxPledgeLead = 1000 * RecoveryEpochs

// Admits reports whether a pledged directory may hear a node of a side.
func (p Pledge) Admits(other Side) bool { return other.Recovery.Epoch >= p.Epoch }

// Fits returns an error if a directory has come as far as the recovery begins. Its timelines and entries could then
// have the numbers of the recovered cluster's, and pass for those.
func (p Pledge) Fits(r Remnant) error {
	if r.Epoch > p.Epoch || r.Index >= p.Index {
		return fmt.Errorf("it has reached epoch %d and index %d, and the recovered cluster has begun at %d and %d",
			r.Epoch, r.Index, p.Epoch, p.Index)
	}
	if p.Epoch-r.Epoch > maxPledgeLead {
		return fmt.Errorf("it is in epoch %d, so no recovery can have begun epoch %d", r.Epoch, p.Epoch)
	}
	return nil
}

// Takes returns an error unless a remaining node may take the pledge. seen is the node as the recovery has planned
// with it. So of two recoveries that share a node, one fails or has higher numbers than the other.
func (p Pledge) Takes(seen, now Remnant) error {
	if seen.Pledge != now.Pledge || seen.Recovery.Epoch != now.Recovery.Epoch {
		return errors.New("another recovery has begun meanwhile")
	}
	return p.Fits(now)
}
