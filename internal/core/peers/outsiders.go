package peers

import (
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// otherCluster returns the cluster that the error of a call names, "" if it names none.
func otherCluster(err error) string {
	var refused interface{ OtherCluster() string }
	if errors.As(err, &refused) {
		return refused.OtherCluster()
	}
	return ""
}

// admit asks a node for its introduction. It returns an error if the node belongs to another cluster, which the port
// cannot notice of an older version.
func (t *Tracker) admit(ctx context.Context, id protocol.NodeID) (Introduction, error) {
	other, err := AskIntroduction(ctx, t.cfg.Calls, id)
	if other.Readiness != nil {
		other.Readiness.Heartbeat.NodeID = id // a node speaks only for itself
	}
	own, foreign := t.cfg.Directory.Own().ClusterID(), otherCluster(err)
	if err == nil && custody.Strangers(own, other.ClusterID()) {
		foreign = other.ClusterID()
		err = fmt.Errorf("node %s belongs to another cluster, %s, and this node to %s", id, foreign, own)
	}
	if t.Snapshot().Of(id).OtherCluster != foreign {
		before, _ := t.update(id, func(r *Record) { r.OtherCluster = foreign })
		if foreign != "" && foreign != before.OtherCluster {
			t.cfg.Health.forget(id) // gossip may have heard its floor, which would count against the right disk
			t.cfg.Logger.Warn(Stranger(id, foreign, own).Text)
		}
	}
	if err == nil && !t.Removed(id) {
		t.cfg.Learn(other)
	}
	return other, err
}

// Stranger returns the finding about a node that runs with the state directory of another cluster.
func Stranger(id protocol.NodeID, foreign, own string) findings.Finding {
	return findings.New(findings.OtherCluster, id, fmt.Sprintf("node %s belongs to another cluster, %s, and this node "+
		"to %s: start the wrong one with its right disk, or with an empty one for `aiondb-ha node replace`", id, foreign,
		own))
}

// Outnumbered returns another cluster and its nodes, if most nodes belong to it. With fewer, they may be the wrong
// ones, and the result is empty.
func (t *Tracker) Outnumbered() (foreign string, by []protocol.NodeID) {
	others, s, of := t.cfg.Others(), t.Snapshot(), map[string][]protocol.NodeID{}
	for _, id := range others {
		of[s.Of(id).OtherCluster] = append(of[s.Of(id).OtherCluster], id)
	}
	for foreign, nodes := range of {
		if foreign != "" && len(nodes) > (len(others)+1)/2 {
			return foreign, nodes
		}
	}
	return "", nil
}

// SetSeats takes the seats of the replicated state, whenever they may have changed.
func (t *Tracker) SetSeats(seats map[protocol.NodeID]directory.Seat) { t.seats.Store(seats) }

// Removed reports whether a node was removed from the cluster, or runs as a node of another one.
func (t *Tracker) Removed(id protocol.NodeID) bool {
	s, changed := t.seats.Load()[id]
	r := t.Snapshot().Of(id)
	return changed && s.Identity == "" && !t.returned(r.Introduction.Side(), s) || r.OtherCluster != ""
}

// returned reports whether a node without a seat has a later state than the one that says so. It may lead, and this
// node then gets that state only from it: after a start the state is that of the last snapshot, and under a pledge that
// of the old cluster.
func (t *Tracker) returned(side custody.Side, s directory.Seat) bool {
	if p := t.cfg.Directory.Pledge(); p.Epoch != 0 {
		return p.Admits(side)
	}
	return s.Lost.Epoch != 0 && !t.cfg.Directory.Own().Side().Supersedes(side)
}

// Shuns reports whether this node hears nothing from another one but introductions and the steps of a recovery.
func (t *Tracker) Shuns(id protocol.NodeID) bool {
	p := t.cfg.Directory.Pledge()
	// A recovered cluster sends its state to whoever has a member's address, also if the lost side has put it there.
	replaced := p.Epoch == 0 && t.cfg.Directory.Own().ReplacedBy(t.seats.Load()[t.cfg.Calls.Local])
	return replaced || t.Removed(id) || p.Epoch != 0 && !p.Admits(t.Snapshot().Of(id).Introduction.Side())
}
