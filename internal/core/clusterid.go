package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrOtherCluster is returned at the start of a node whose state directory is of another cluster than its peers'.
var ErrOtherCluster = errors.New("the state directory belongs to another cluster")

// foundingWait is how long a node listens before it begins a cluster alone. It is as long as a round of
// introductions in which another node does not answer.
var foundingWait = dismissalInterval + pace.Near.Answer()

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
	if f, _, _ := c.ledger.facts(allEpochs); f.Database != nil {
		database = f.Database.ID
	}
	return c.dir.own().ClusterID(), database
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
				i.recovered(recovery)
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
