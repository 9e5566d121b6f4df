package core

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrOldCopy is returned at the start of a node whose state directory is an old copy, for
// example from a backup. Such a copy lacks promises that the node has made since then.
var ErrOldCopy = errors.New("the state directory is an old copy")

// traces returns what this node remembers of the others.
func (r *Roster) traces() map[protocol.NodeID]peers.Trace {
	traces := map[protocol.NodeID]peers.Trace{}
	for _, node := range r.health.Nodes() {
		id, t := node.Node, peers.Trace{Floor: node.Heartbeat.Epoch}
		if own := r.raft.Raft(); own != nil && own.State() == raft.Leader {
			t.Term, t.Index = own.CurrentTerm(), r.raft.Reached(id)
		}
		traces[id] = t
	}
	return traces
}

// checkTraces returns an error that wraps ErrOldCopy if another node remembers more of this
// node than its state directory has.
func (t *membership) checkTraces(stores consensus.Stores, others map[protocol.NodeID]peers.Introduction) error {
	term, last, err := stores.Progress()
	if err != nil {
		return fmt.Errorf("read the Raft state: %w", err)
	}
	floor := t.cfg.Floor.Current().Epoch
	for id, other := range others {
		lacks := ""
		switch seen := other.Traces[t.local]; {
		case seen.Floor > floor:
			lacks = fmt.Sprintf("it has promised epoch %d, and the directory has only epoch %d", seen.Floor, floor)
		case seen.Index > last && seen.Term >= term: // a leader of a later term may have shortened the log
			lacks = fmt.Sprintf("it has stored the log up to index %d, and the directory ends at %d", seen.Index, last)
		default:
			continue
		}
		return fmt.Errorf("%w: node %s remembers of node %s that %s. Use the latest directory, or empty this one and "+
			"run `aiondb-ha node replace %s` on another node", ErrOldCopy, id, t.local, lacks, t.local)
	}
	return nil
}

// inheritFloor raises the floor of an empty directory to that of the lost one, as far as the
// others remember it. So the lost one's traces do not count against this one later.
func (t *membership) inheritFloor(others map[protocol.NodeID]peers.Introduction) error {
	highest := t.cfg.Floor.Current().Epoch
	for _, other := range others {
		highest = max(highest, other.Traces[t.local].Floor)
	}
	if highest == t.cfg.Floor.Current().Epoch {
		return nil
	}
	return t.cfg.Floor.Promise(highest, t.local, time.Now())
}
