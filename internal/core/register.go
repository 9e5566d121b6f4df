package core

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// registrar keeps what the replicated state says about this node's database up to date.
type registrar struct {
	*env
	proposer *proposer
}

// register commits the address of this node's database whenever the replicated state lacks
// it. Replicas find the primary by that address, so a primary without it could not reach a
// quorum.
func (r *registrar) register() {
	for wait := time.Duration(0); pause(r.life, wait); {
		wait = pace.Next(r.cfg.Local, pace.PollSlow)
		address, listed, witness := r.entries(r.state())
		right := listed == witness && (address == "") == witness && (witness || address == r.cfg.DatabaseAddr)
		if !right && r.delayed("the registration of this node's database", r.registerOnce(r.life)) {
			wait = pace.Poll
		}
	}
}

// entries returns the address that a state has for this node, whether it lists it as a witness, and whether it is one.
func (r *registrar) entries(s *fsm.State) (address string, listed, witness bool) {
	m, _ := s.Member(r.cfg.Local)
	_, witness = r.cfg.Database.(failover.Witness)
	return m.Address, slices.Contains(consensus.Rules(s).Witnesses, r.cfg.Local), witness
}

func (r *registrar) registerOnce(ctx context.Context) error {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	s, err := r.leader.latest(ctx)
	if err != nil {
		return err
	}
	address, listed, witness := r.entries(s)
	switch {
	case witness && address != "":
		// Its data was counted in quorums, so an operator must decide to drop it.
		r.cfg.Logger.Error("this node is configured as a witness and registered with a database: to go on without "+
			"its data, remove it from the cluster and add a witness with a new ID", "node", r.cfg.Local, "database", address)
		return errors.New("registered with a database")
	case witness && !listed:
		c, err := fsm.WitnessCommand(fsm.NodeMark{NodeID: r.cfg.Local, Mark: r.mark("")})
		return r.proposer.commitRule(ctx, c, err)
	case witness:
		return nil
	case listed:
		if err := r.proposer.commitRule(ctx, fsm.NoWitnessCommand(r.cfg.Local), nil); err != nil {
			return err
		}
	}
	if address == r.cfg.DatabaseAddr {
		return nil
	}
	_, err = r.proposer.propose(ctx, command.AddNode{NodeID: r.cfg.Local, Address: r.cfg.DatabaseAddr}, nil)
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
	at, last := protocol.Position{Timeline: s.Epoch, LSN: s.Position.LSN}, r.state().Progress()
	enough := uint64(last.LSN) + max(r.cfg.MaxFailoverLag/progressParts, 1)
	if at.LSN == 0 || at.Timeline == last.Timeline && uint64(at.LSN) < enough {
		return nil
	}
	c, err := fsm.ProgressCommand(at)
	return r.proposer.commitRule(r.life, c, err)
}
