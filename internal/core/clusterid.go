package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrOtherCluster is returned at the start of a node whose state directory is of another cluster than its peers'.
var ErrOtherCluster = errors.New("the state directory belongs to another cluster")

// foundingWait is how long a node listens before it begins a cluster alone. It is as long as a round of
// introductions in which another node does not answer.
const foundingWait = dismissalInterval + joinTimeout

// Port is the HA port, as far as it is concerned with identities.
type Port interface {
	// SetCluster makes the port refuse the nodes of other clusters. A call of such a node fails with an error
	// that has the method OtherCluster() string.
	SetCluster(id string)
	// Expected reports whether a member of any cluster has connected to this node by its ID.
	Expected() bool
	// Claimant returns another cluster that has called this node as one of its members since the last call of
	// Claimant, "" if none has.
	Claimant() string
	// Twin reports whether another process with the ID and the cluster of this node answers at an address.
	Twin(ctx context.Context, address string) bool
}

// Identities returns those of the cluster and of its database. Each is empty until it is known.
func (c *Custodian) Identities() (cluster, database string) {
	if f, _, _ := c.facts(allEpochs); f.Database != nil {
		database = f.Database.ID
	}
	return c.dir.own().ClusterID(), database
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
func (c *Custodian) admit(id protocol.NodeID, other introduction, err error) error {
	own, foreign := c.dir.own().ClusterID(), otherCluster(err)
	if err == nil && custody.Strangers(own, other.ClusterID()) {
		foreign = other.ClusterID()
		err = fmt.Errorf("node %s belongs to another cluster, %s, and this node to %s", id, foreign, own)
	}
	var before string
	c.locked(func() { before, c.strangers[id] = c.strangers[id], foreign })
	if foreign != "" && foreign != before {
		c.health.forget(id) // gossip may have heard its floor, which would count against the right disk
		c.cfg.Logger.Warn(c.Trouble(id))
	}
	if err == nil {
		c.learn(id, other)
	}
	return err
}

// stranger reports whether a node runs with the state directory of another cluster.
func (c *Custodian) stranger(id protocol.NodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.strangers[id] != ""
}

// checkCluster returns an error if most nodes belong to one other cluster. With fewer, they may be the wrong ones.
func (c *Custodian) checkCluster() error {
	others, own := c.cfg.Others(), c.dir.own().ClusterID()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, foreign := range c.strangers {
		of := slices.DeleteFunc(slices.Clone(others), func(id protocol.NodeID) bool { return c.strangers[id] != foreign })
		if foreign != "" && len(of) > (len(others)+1)/2 {
			return fmt.Errorf("%w, %s, and nodes %s belong to %s. Use the right directory, or move this one and its database "+
				"away and run `aiondb-ha node replace %s` on another node", ErrOtherCluster, own, protocol.ListNodes(of), foreign,
				c.cfg.Local)
		}
	}
	return nil
}

// alone reports whether no cluster calls this node, which has no state and lists no other. It may be the first
// node of a cluster that has grown, and have lost its disk.
func (c *Custodian) alone(ctx context.Context) (bool, error) {
	for end := time.Now().Add(foundingWait); !c.cfg.Port.Expected(); {
		if time.Now().After(end) {
			return true, nil
		}
		if !pause(ctx, joinInterval) {
			return false, context.Cause(ctx)
		}
	}
	return false, nil
}

// settleCluster commits the identity of the cluster, and stores it in a directory that is older than it.
func (c *Custodian) settleCluster() error {
	own, s := c.dir.own(), c.state()
	committed, _ := readFact[string](s, clusterKey)
	recovery, _ := readFact[custody.Recovery](s, recoveryKey)
	switch leader, _ := c.raft.Leader(); {
	case custody.Strangers(committed, own.ClusterID()):
		c.leave(fmt.Errorf("%w: Raft's log is of cluster %s, and identity.json of %s. Use the files of one directory",
			ErrOtherCluster, committed, own.ClusterID()))
	case committed != "" && own.Cluster == "", recovery.Index > own.Recovery.Index:
		return c.dir.amend(func(i *Identity) {
			if i.Cluster = cmp.Or(i.Cluster, committed); recovery.Index > i.Recovery.Index {
				i.Recovery = recovery
			}
		})
	case committed == "" && leader == c.cfg.Local && c.roster.lacksCommand(custodyGate) == protocol.NoNode:
		id := own.ClusterID()
		for member := range c.raft.Addresses() { // all have answered, so no founder can have another one
			id = cmp.Or(id, c.roster.last(member).ClusterID())
		}
		write, err := factCommand(clusterKey, cmp.Or(id, custody.ClusterID(map[protocol.NodeID]string{c.cfg.Local: own.ID})))
		if err == nil {
			_, err = c.proposer.propose(c.life, write, new(uint64(0)))
		}
		return err
	}
	return nil
}
