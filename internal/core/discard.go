package core

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// discardOrder is an operator's order to give up exactly the data that a node had at that time.
type discardOrder struct {
	Database string            `json:"database"`
	Position protocol.Position `json:"position"`
	Expires  time.Time         `json:"expires"`
	fsm.Mark
}

// Discard orders a node to give up data that is not the cluster's. ha.Node.DiscardData has the whole contract.
func (c *Custodian) Discard(ctx context.Context, id protocol.NodeID, mark fsm.Mark) error {
	ctx, cancel := bounded(ctx)
	defer cancel()
	s, err := c.leader.latest(ctx)
	if err != nil {
		return err
	}
	f := committedFacts(s, allEpochs, time.Now())
	if _, member := c.raft.Suffrage(id); !member {
		return refuse("there is no node %s: `aiondb-ha nodes` lists them", id)
	}
	held, err := c.ask(ctx, id)
	if held.Unread != nil {
		held.Copy, err = held.Unread, nil
	}
	switch {
	case err != nil:
		return err
	case len(mark.Reason) > fsm.MaxReasonLen:
		return refuse("the reason has %d bytes, at most %d are possible: shorten it", len(mark.Reason), fsm.MaxReasonLen)
	case !c.dispensable(ctx, f, id, *held.Copy):
		return refuse("node %s has no data that conflicts with the cluster's, so nothing is discarded", id)
	case !held.Discards:
		return refuse("the database of node %s cannot discard its data: stop the node, move the files of the database "+
			"away, and start it again", id)
	}
	if err := c.lastCopy(ctx, f, id, *held.Copy); err != nil {
		return refuse("%s", err)
	}
	write, err := factCommand(numberedKey(discardPrefix, id),
		discardOrder{held.Copy.Database, held.Copy.Position, time.Now().UTC().Add(PermitLifetime), mark})
	return c.proposer.commitRule(ctx, write, err)
}

// dispensable reports whether an order may discard the copy of a node.
func (c *Custodian) dispensable(ctx context.Context, f custody.Facts, id protocol.NodeID, held custody.Copy) bool {
	return f.Dispensable(id, held, c.copies(ctx))
}

// lastCopy returns an error if the copy of a node may be the last one of confirmed writes.
func (c *Custodian) lastCopy(ctx context.Context, f custody.Facts, id protocol.NodeID, held custody.Copy) error {
	known, _, _ := c.facts(allEpochs)
	f.Confirmed = known.Confirmed
	return f.LastCopy(id, held, c.copies(ctx))
}

// copies returns what this node and the voters that answer hold.
func (c *Custodian) copies(ctx context.Context) map[protocol.NodeID]custody.Copy {
	_, copies := c.census(ctx)
	_, copies[c.cfg.Local], _ = c.facts(allEpochs)
	return copies
}

// discard carries out an order for this node, and removes it.
func (c *Custodian) discard() error {
	key := numberedKey(discardPrefix, c.cfg.Local)
	if _, there := readFact[discardOrder](c.state(), key); !there {
		return nil
	}
	s, err := c.leader.latest(c.life) // the log may be replayed
	if err != nil {
		return err
	}
	order, there := readFact[discardOrder](s, key)
	if !there {
		return nil
	}
	f, own, _ := c.facts(allEpochs)
	if db, can := c.cfg.Database.(failover.Discarder); can && own.Database == order.Database &&
		own.Position == order.Position && time.Now().Before(order.Expires) && c.dispensable(c.life, f, c.cfg.Local, own) {
		c.cfg.Logger.Warn("discarding the data of this node on an operator's order", "database", own.Database,
			"position", own.Position, "by", order.By, "reason", order.Reason)
		if err := db.Discard(c.life); err != nil {
			c.cfg.Logger.Error("cannot discard the data of this node; trying again", "error", err)
			return err
		}
	}
	return c.proposer.commitRule(c.life, command.KvWrite{Key: []byte(key), Delete: true}, nil)
}
