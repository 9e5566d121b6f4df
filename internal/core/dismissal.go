package core

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Errors at the start of a node whose state directory was given up.
var (
	ErrReplaced = errors.New("another state directory has taken the place of this one")
	ErrRemoved  = errors.New("this node was removed from the cluster")
)

// checkDirectory returns an error if this directory must not be used any more: its node was
// removed (ErrRemoved), another one has taken its place (ErrReplaced), or it is an old copy
// (ErrOldCopy). Other running nodes know that, and the first two are also stored in the identity.
func (t *membership) checkDirectory(stores consensus.Stores) error {
	others := t.glance()
	dismissed := t.dismissed(others)
	if dismissed != nil {
		t.rememberDismissal()
	}
	if foreign, nodes := t.peers.Outnumbered(); foreign != "" {
		return fmt.Errorf("%w, %s, and nodes %s belong to %s. Use the right directory, or move this one and its database "+
			"away and run `aiondb-ha node replace %s` on another node", ErrOtherCluster, t.dir.Own().ClusterID(),
			protocol.ListNodes(nodes), foreign, t.local)
	}
	return errors.Join(dismissed, cmp.Or(t.checkStart(others), t.checkTraces(stores, others)))
}

// glance returns the introductions that come at once. It waits only for a node that neither answers nor refuses.
func (t *membership) glance() map[protocol.NodeID]peers.Introduction {
	return t.peers.AskAll(t.life, t.calls.Distance().Extend(pace.Near.Echo()*3/2))
}

// checkSeat returns ErrReplaced if an empty directory has its seat from nodes that a recovery has left behind, and the
// recovered cluster counts on another directory. It would vote there without that one's log and data.
func (t *membership) checkSeat(own Identity, others map[protocol.NodeID]peers.Introduction) error {
	for _, other := range others {
		if other.Side().Supersedes(own.Side()) && own.ReplacedBy(other.Seats[t.local]) {
			return t.errReplaced()
		}
	}
	return nil
}

// dismissed returns an error if another node knows that this directory is no longer a member. Its
// vote does not count, although its node ID may be that of a voter.
func (t *membership) dismissed(others map[protocol.NodeID]peers.Introduction) error {
	own, now := t.roster.hear(others)
	if now.Lost.Epoch != 0 {
		return t.recoverer.comeBack(now.Lost)
	}
	if !own.Unseated(now) {
		return nil
	}
	if now.Identity == "" {
		return fmt.Errorf("%w: to use this machine again, empty the directory, start the node with a new node ID, "+
			"and run `aiondb-ha node add`. If a recovery has removed it, save its database first: it may have the last "+
			"copy of some writes", ErrRemoved)
	}
	return t.errReplaced()
}

func (t *membership) errReplaced() error {
	return fmt.Errorf("%w as node %s: use that directory, or empty this one and run `aiondb-ha node replace %s` "+
		"on another node",
		ErrReplaced, t.local, t.local)
}

// rememberDismissal stores that this directory is no longer a member. The node has stopped taking part before, because
// the disk may hang.
func (t *membership) rememberDismissal() {
	own, now := t.roster.hear(nil)
	if own.Dismissed != nil && *own.Dismissed == now {
		return
	}
	if err := t.dir.Amend(func(i *Identity) { i.Dismissed = &now }); err != nil {
		t.log.Error("this node must not be started again, but cannot store that", "error", err)
	}
}

// stays takes the answer of another node, and makes this node leave the cluster if it was removed. The node
// may not hear of that from Raft, because the others send it nothing any more. It may also be one
// of several old nodes that still have a majority among themselves, after an operator has given
// them up.
func (t *membership) stays(id protocol.NodeID, other peers.Introduction) bool {
	others := map[protocol.NodeID]peers.Introduction{id: other}
	if err := t.dismissed(others); err != nil {
		t.exit.leave(err)
		t.rememberDismissal()
		return false
	}
	if err := t.checkClone(others); err != nil {
		t.exit.leave(err)
		return false
	}
	return true
}

// exit takes this node out of its cluster.
type exit struct {
	log    hclog.Logger
	raft   *consensus.Consensus
	driver *failover.Driver
	dir    *directory.Directory
}

// leave ends the part that this node takes in the cluster, for as long as it runs.
func (e *exit) leave(reason error) {
	e.log.Error("this node leaves the cluster", "reason", reason)
	e.dir.Waiting.Store(reason.Error())
	e.driver.Leave(reason)
	e.raft.Leave()
}
