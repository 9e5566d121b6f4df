package core

import (
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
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
func (o *Orders) Discard(ctx context.Context, id protocol.NodeID, mark fsm.Mark) error {
	ctx, cancel := o.calls.Bounded(ctx)
	defer cancel()
	s, err := o.leader.Latest(ctx)
	if err != nil {
		return err
	}
	f := metadata.Facts(s, metadata.AllEpochs, time.Now())
	if _, member := o.raft.Suffrage(id); !member {
		return route.Refuse("there is no node %s: `aiondb-ha nodes` lists them", id)
	}
	held, err := o.ask(ctx, id)
	if held.Unread != nil {
		held.Copy, err = held.Unread, nil
	}
	switch {
	case err != nil:
		return err
	case len(mark.Reason) > fsm.MaxReasonLen:
		return route.Refuse("the reason has %d bytes, at most %d are possible: shorten it", len(mark.Reason),
			fsm.MaxReasonLen)
	case !o.dispensable(ctx, f, id, *held.Copy):
		return route.Refuse("node %s has no data that conflicts with the cluster's, so nothing is discarded", id)
	case !held.Discards:
		return route.Refuse("the database of node %s cannot discard its data: stop the node, move the files of the database "+
			"away, and start it again", id)
	}
	if err := o.lastCopy(ctx, f, id, *held.Copy); err != nil {
		return route.Refuse("%s", err)
	}
	write, err := metadata.Command(metadata.NumberedKey(metadata.DiscardPrefix, id),
		discardOrder{held.Copy.Database, held.Copy.Position, time.Now().UTC().Add(PermitLifetime), mark})
	return o.proposer.CommitRule(ctx, write, err)
}

// dispensable reports whether an order may discard the copy of a node.
func (o *Orders) dispensable(ctx context.Context, f custody.Facts, id protocol.NodeID, held custody.Copy) bool {
	return f.Dispensable(id, held, o.copies(ctx))
}

// lastCopy returns an error if the copy of a node may be the last one of confirmed writes.
func (o *Orders) lastCopy(ctx context.Context, f custody.Facts, id protocol.NodeID, held custody.Copy) error {
	known, _, _ := o.ledger.Facts(metadata.AllEpochs)
	f.Confirmed = known.Confirmed
	return f.LastCopy(id, held, o.copies(ctx))
}

// copies returns what this node and the voters that answer hold.
func (o *Orders) copies(ctx context.Context) map[protocol.NodeID]custody.Copy {
	_, copies := o.roster.census(ctx)
	_, copies[o.local], _ = o.ledger.Facts(metadata.AllEpochs)
	return copies
}

// discard carries out an order for this node, and removes it.
func (o *Orders) discard() error {
	key := metadata.NumberedKey(metadata.DiscardPrefix, o.local)
	if _, there := metadata.Read[discardOrder](o.cluster.State(), key); !there {
		return nil
	}
	s, err := o.leader.Latest(o.life) // the log may be replayed
	if err != nil {
		return err
	}
	order, there := metadata.Read[discardOrder](s, key)
	if !there {
		return nil
	}
	f, own, _ := o.ledger.Facts(metadata.AllEpochs)
	if db, can := o.database.(failover.Discarder); can && own.Database == order.Database &&
		own.Position == order.Position && time.Now().Before(order.Expires) && o.dispensable(o.life, f, o.local, own) {
		o.log.Warn("discarding the data of this node on an operator's order", "database", own.Database,
			"position", own.Position, "by", order.By, "reason", order.Reason)
		if o.spare(f, own) {
			o.ledger.NoteSpared(f.Recovered)
		} else if err := o.life.Err(); err != nil {
			return err
		} else if err := db.Discard(o.life); err != nil {
			o.log.Error("cannot discard the data of this node; trying again", "error", err)
			return err
		}
	}
	return o.proposer.CommitRule(o.life, command.KvWrite{Key: []byte(key), Delete: true}, nil)
}

// spare lets the database keep a copy of its data, if a rewind can then take the place of a discard. It reports whether
// there is that copy.
func (o *Orders) spare(f custody.Facts, own custody.Copy) bool {
	db, can := o.database.(failover.Rewinder)
	if !can || !f.Rewindable(own) {
		return false
	}
	o.ledger.NoteTrouble(findings.New(findings.ForeignData, o.local,
		fmt.Sprintf("node %s keeps data that is not the cluster's, and copies it aside before a rewind", o.local)))
	err := db.KeepCopy(o.life)
	if err != nil && o.life.Err() == nil {
		o.log.Warn("cannot keep a copy of the data, so it is set aside and not rewound", "error", err)
	}
	return err == nil
}
