package core

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrOldCopy is returned at the start of a node whose state directory is an old copy, for
// example from a backup. Such a copy lacks promises that the node has made since then.
var ErrOldCopy = errors.New("the state directory is an old copy")

// trace is what a running node remembers of the durable state of another one.
type trace struct {
	Floor protocol.Epoch `json:"floor"`
	// Index is up to where the other node has stored the log of the leader of Term. Zero: this
	// node does not lead.
	Term  uint64 `json:"term,omitempty"`
	Index uint64 `json:"index,omitempty"`
}

// traces returns what this node remembers of the others.
func (r *Roster) traces() map[protocol.NodeID]trace {
	traces := map[protocol.NodeID]trace{}
	for _, node := range r.health.nodes() {
		id, t := node.Node, trace{Floor: node.Heartbeat.Epoch}
		if own := r.raft.Raft(); own != nil && own.State() == raft.Leader {
			t.Term, t.Index = own.CurrentTerm(), r.raft.Reached(id)
		}
		traces[id] = t
	}
	return traces
}

// checkTraces returns an error that wraps ErrOldCopy if another node remembers more of this
// node than its state directory has.
func (t *membership) checkTraces(stores consensus.Stores, others map[protocol.NodeID]introduction) error {
	term, last, err := stores.Progress()
	if err != nil {
		return fmt.Errorf("read the Raft state: %w", err)
	}
	floor := t.cfg.Floor.Current().Epoch
	for id, other := range others {
		lacks := ""
		switch seen := other.Traces[t.cfg.Local]; {
		case seen.Floor > floor:
			lacks = fmt.Sprintf("it has promised epoch %d, and the directory has only epoch %d", seen.Floor, floor)
		case seen.Index > last && seen.Term >= term: // a leader of a later term may have shortened the log
			lacks = fmt.Sprintf("it has stored the log up to index %d, and the directory ends at %d", seen.Index, last)
		default:
			continue
		}
		return fmt.Errorf("%w: node %s remembers of node %s that %s. Use the latest directory, or empty this one and "+
			"run `aiondb-ha node replace %s` on another node", ErrOldCopy, id, t.cfg.Local, lacks, t.cfg.Local)
	}
	return nil
}

// inheritFloor raises the floor of an empty directory to that of the lost one, as far as the
// others remember it. So the lost one's traces do not count against this one later.
func (t *membership) inheritFloor(others map[protocol.NodeID]introduction) error {
	highest := t.cfg.Floor.Current().Epoch
	for _, other := range others {
		highest = max(highest, other.Traces[t.cfg.Local].Floor)
	}
	if highest == t.cfg.Floor.Current().Epoch {
		return nil
	}
	return t.cfg.Floor.Promise(highest, t.cfg.Local, time.Now())
}
