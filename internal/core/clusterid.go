package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrOtherCluster is returned at the start of a node whose state directory is of another cluster than its peers'.
var ErrOtherCluster = errors.New("the state directory belongs to another cluster")

// foundingWait is how long a node listens before it begins a cluster alone. It is as long as a round of
// introductions in which another node does not answer.
var foundingWait = peers.Interval + pace.Near.Answer()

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
	if f, _, _ := c.ledger.Facts(metadata.AllEpochs); f.Database != nil {
		database = f.Database.ID
	}
	return c.dir.Own().ClusterID(), database
}

// settleCluster commits the identity of the cluster, and stores it in a directory that is older than it.
func (c *Custodian) settleCluster() error {
	own, s := c.dir.Own(), c.cluster.State()
	committed, _ := metadata.Read[string](s, metadata.ClusterKey)
	recovery, _ := metadata.Read[custody.Recovery](s, metadata.RecoveryKey)
	switch leader, _ := c.raft.Leader(); {
	case custody.Strangers(committed, own.ClusterID()):
		c.exit.leave(fmt.Errorf("%w: Raft's log is of cluster %s, and identity.json of %s. Use the files of one directory",
			ErrOtherCluster, committed, own.ClusterID()))
	case committed != "" && own.Cluster == "", recovery.Index > own.Recovery.Index:
		return c.dir.Amend(func(i *Identity) {
			if i.Cluster = cmp.Or(i.Cluster, committed); recovery.Index > i.Recovery.Index {
				i.Recovered(recovery)
			}
		})
	case committed == "" && leader == c.local &&
		c.peers.Snapshot().Lacks(metadata.CustodyGate, c.cluster.Listed()) == protocol.NoNode:
		id := own.ClusterID()
		for member := range c.raft.Addresses() { // all have answered, so no founder can have another one
			id = cmp.Or(id, c.peers.Snapshot().Of(member).Introduction.ClusterID())
		}
		write, err := metadata.Command(metadata.ClusterKey,
			cmp.Or(id, custody.ClusterID(map[protocol.NodeID]string{c.local: own.ID})))
		if err == nil {
			_, err = c.proposer.Propose(c.life, write, new(uint64(0)))
		}
		return err
	}
	return nil
}
