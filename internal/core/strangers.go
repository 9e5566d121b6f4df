package core

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// strangers has the clusters of the nodes that belong to another one. Its mutex is never held during a call.
type strangers struct {
	mu sync.Mutex
	of map[protocol.NodeID]string
}

// otherCluster returns the cluster that the error of a call names, "" if it names none.
func otherCluster(err error) string {
	var refused interface{ OtherCluster() string }
	if errors.As(err, &refused) {
		return refused.OtherCluster()
	}
	return ""
}

// admit takes the result of an introduction. It returns an error if the node belongs to another cluster, which the
// port cannot notice of an older version.
func (r *Roster) admit(id protocol.NodeID, other introduction, err error) error {
	own, foreign := r.dir.own().ClusterID(), otherCluster(err)
	if err == nil && custody.Strangers(own, other.ClusterID()) {
		foreign = other.ClusterID()
		err = fmt.Errorf("node %s belongs to another cluster, %s, and this node to %s", id, foreign, own)
	}
	r.strangers.mu.Lock()
	before := r.strangers.of[id]
	r.strangers.of[id] = foreign
	r.strangers.mu.Unlock()
	if foreign != "" && foreign != before {
		r.health.forget(id) // gossip may have heard its floor, which would count against the right disk
		r.cfg.Logger.Warn(r.describeStranger(id))
	}
	if err == nil && !r.removed(id) {
		r.ledger.learn(other)
	}
	return err
}

// stranger reports whether a node runs with the state directory of another cluster.
func (r *Roster) stranger(id protocol.NodeID) bool {
	r.strangers.mu.Lock()
	defer r.strangers.mu.Unlock()
	return r.strangers.of[id] != ""
}

// checkCluster returns an error if most nodes belong to one other cluster. With fewer, they may be the wrong ones.
func (r *Roster) checkCluster() error {
	others, own := r.cfg.Others(), r.dir.own().ClusterID()
	r.strangers.mu.Lock()
	defer r.strangers.mu.Unlock()
	for _, foreign := range r.strangers.of {
		of := slices.DeleteFunc(slices.Clone(others), func(id protocol.NodeID) bool { return r.strangers.of[id] != foreign })
		if foreign != "" && len(of) > (len(others)+1)/2 {
			return fmt.Errorf("%w, %s, and nodes %s belong to %s. Use the right directory, or move this one and its database "+
				"away and run `aiondb-ha node replace %s` on another node", ErrOtherCluster, own, protocol.ListNodes(of), foreign,
				r.cfg.Local)
		}
	}
	return nil
}

// describeStranger returns the warning about such a node.
func (r *Roster) describeStranger(id protocol.NodeID) string {
	own := r.dir.own().ClusterID()
	r.strangers.mu.Lock()
	defer r.strangers.mu.Unlock()
	return fmt.Sprintf("node %s belongs to another cluster, %s, and this node to %s: start the wrong one with its "+
		"right disk, or with an empty one for `aiondb-ha node replace`", id, r.strangers.of[id], own)
}
