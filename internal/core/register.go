package core

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// registrar keeps what the replicated state says about this node's database up to date.
type registrar struct {
	local    protocol.NodeID
	cfg      *Config
	log      hclog.Logger
	life     upkeep.Life
	database failover.Database
	driver   *failover.Driver
	cluster  *metadata.Cluster
	calls    *peers.Caller
	leader   *route.Router
	proposer *route.Proposer
}

// register commits the address of this node's database whenever the replicated state lacks
// it. Replicas find the primary by that address, so a primary without it could not reach a
// quorum.
func (r *registrar) register() {
	for wait := time.Duration(0); upkeep.Pause(r.life, wait); {
		wait = pace.Next(r.local, pace.PollSlow)
		address, listed, witness := r.entries(r.cluster.State())
		right := listed == witness && (address == "") == witness && (witness || address == r.cfg.DatabaseAddr)
		if !right && r.life.Delayed("the registration of this node's database", r.registerOnce(r.life)) {
			wait = pace.Poll
		}
	}
}

// entries returns the address that a state has for this node, whether it lists it as a witness, and whether it is one.
func (r *registrar) entries(s *fsm.State) (address string, listed, witness bool) {
	m, _ := s.Member(r.local)
	_, witness = r.database.(failover.Witness)
	return m.Address, slices.Contains(consensus.Rules(s).Witnesses, r.local), witness
}

func (r *registrar) registerOnce(ctx context.Context) error {
	ctx, cancel := r.calls.Bounded(ctx)
	defer cancel()
	s, err := r.leader.Latest(ctx)
	if err != nil {
		return err
	}
	address, listed, witness := r.entries(s)
	switch {
	case witness && address != "":
		// Its data was counted in quorums, so an operator must decide to drop it.
		r.log.Error("this node is configured as a witness and registered with a database: to go on without "+
			"its data, remove it from the cluster and add a witness with a new ID", "node", r.local, "database", address)
		return errors.New("registered with a database")
	case witness && !listed:
		c, err := fsm.WitnessCommand(fsm.NodeMark{NodeID: r.local, Mark: r.cluster.Mark("")})
		return r.proposer.CommitRule(ctx, c, err)
	case witness:
		return nil
	case listed:
		if err := r.proposer.CommitRule(ctx, fsm.NoWitnessCommand(r.local), nil); err != nil {
			return err
		}
	}
	if address == r.cfg.DatabaseAddr {
		return nil
	}
	_, err = r.proposer.Propose(ctx, command.AddNode{NodeID: r.local, Address: r.cfg.DatabaseAddr}, nil)
	return err
}

// progressParts: the position is committed again after a quarter of MaxFailoverLag.
// The limit is accurate to that quarter.
const progressParts = 4

// commitProgress commits how far this node has written while it is primary. So
// MaxFailoverLag is also enforced after a restart of all nodes. Without that limit it
// does nothing.
func (r *registrar) commitProgress() error {
	s := r.driver.Status()
	if r.cfg.MaxFailoverLag == 0 || s.Role != protocol.RolePrimary {
		return nil
	}
	at, last := protocol.Position{Timeline: s.Epoch, LSN: s.Position.LSN}, r.cluster.State().Progress()
	enough := uint64(last.LSN) + max(r.cfg.MaxFailoverLag/progressParts, 1)
	if at.LSN == 0 || at.Timeline == last.Timeline && uint64(at.LSN) < enough {
		return nil
	}
	c, err := fsm.ProgressCommand(at)
	return r.proposer.CommitRule(r.life, c, err)
}
