package core

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// remains returns the durable state of this node, to be read only.
func (r *Recoverer) remains() remains.Remains {
	return remains.Remains{Local: r.local, Identity: r.dir.Own(),
		Stores: consensus.Stores{Log: r.cfg.Log, Stable: r.cfg.Log, Snapshots: r.cfg.Snapshots}}
}

// remnant returns what this node has. It also works before Raft runs.
func (r *Recoverer) remnant() (custody.Remnant, error) {
	own, stores := r.dir.Own(), r.remains().Stores
	is := custody.Remnant{Side: own.Side(), Pledge: r.dir.Pledge(), Identity: own.ID, Address: r.cfg.Address,
		Priority: r.cfg.Priority, Sealed: r.upgrades.sealed.Load()}
	_, is.Witness = r.database.(failover.Witness)
	if db, consumed := engine.As[engine.Consumed](r.database); consumed {
		is.Slots = db.LogicalSlots()
	}
	term, index, err := stores.Progress()
	if err != nil {
		return is, err
	}
	is.Epoch, is.Index = max(protocol.Epoch(term), r.cfg.Floor.Current().Epoch), index
	var last raft.Log
	if stores.Log.GetLog(index, &last) == nil {
		is.LogTerm = last.Term
	} else if kept, err := stores.Snapshots.List(); err != nil {
		return is, err
	} else if len(kept) > 0 {
		is.LogTerm = kept[0].Term
	}
	if r.raft.Raft() != nil {
		is.Leader, _ = r.raft.Leader()
		is.Heard = r.raft.LastContact()
	}
	if _, held, unread := r.ledger.Facts(metadata.AllEpochs); unread == nil {
		is.Copy = &held
	} else {
		is.Emptied = errors.Is(unread, position.ErrLost)
	}
	return is, nil
}

// withdraw ends the part that this node takes in its cluster, for a pledge. After nil, the database is fenced and has
// told its position. The caller holds pledging.
func (r *Recoverer) withdraw(ctx context.Context, p custody.Pledge) error {
	r.dir.Pledging.Store(p)
	if r.raft.Raft() != nil {
		return r.driver.Promise(ctx, p.Epoch)
	}
	if r.cfg.Floor.Current().Epoch >= p.Epoch {
		return nil
	}
	return r.cfg.Floor.Promise(p.Epoch, r.local, time.Now()) // the driver fences at the floor when it starts
}

// storePledge makes a pledge durable, and shows it to the other nodes.
func (r *Recoverer) storePledge(p custody.Pledge) error {
	if err := r.dir.Amend(func(i *Identity) { i.Pledged, i.Dismissed = p, nil }); err != nil {
		return err
	}
	r.dir.Pledging.Store(custody.Pledge{})
	return nil
}

// comeBack pledges this node to the recovery that has given it up. It returns an error if this directory can never
// return. After any other fault the node stays out of its old cluster, and the next call tries again.
func (r *Recoverer) comeBack(p custody.Pledge) error {
	r.pledging <- struct{}{}
	defer func() { <-r.pledging }()
	if own := r.dir.Own(); p.Epoch <= max(own.Pledged.Epoch, own.Recovery.Epoch) {
		return nil
	}
	now, err := r.remnant()
	if unfit := p.Fits(now); err == nil && unfit != nil {
		return fmt.Errorf("%w by a recovery, and this directory cannot return: %w. Save its database, start the node with "+
			"an empty data directory, and run `aiondb-ha node replace %s` on another node", ErrRemoved, unfit, r.local)
	}
	ctx, cancel := context.WithTimeout(r.life, r.calls.Distance().Work())
	defer cancel()
	if failed := r.withdraw(ctx, p); err == nil && r.cfg.Floor.Current().Epoch < p.Epoch { // it needs no position
		err = failed
	}
	var backup string
	if err == nil {
		backup, err = r.keepState()
	}
	if err == nil {
		err = r.storePledge(p)
	}
	if r.fault.Store(err); err == nil {
		r.log.Warn("a recovery has gone on without this node; it leaves its cluster, and returns without a vote",
			"epoch", p.Epoch, "backup_of_its_replicated_state", backup)
	}
	return nil
}

// keepState stores all that Raft's log has as a backup, because the snapshot of the recovered cluster replaces it.
func (r *Recoverer) keepState() (path string, err error) {
	if r.cfg.KeepState == nil {
		return "", nil
	}
	s, err := r.remains().Replay()
	if err == nil {
		path, err = r.cfg.KeepState(s.State.WriteSnapshot)
	}
	if err != nil {
		return "", fmt.Errorf("keep a backup of the replicated state: %w", err)
	}
	return path, nil
}

// readmit gives their seats back to the lost nodes that have pledged themselves, if this node is primary. Members
// then lists them without a vote.
func (r *Recoverer) readmit() error {
	if r.driver.Status().Role != protocol.RolePrimary {
		return nil
	}
	for _, c := range metadata.LostMembers(r.cluster.State()) {
		other := r.peers.Snapshot().Of(c.NodeID).Introduction
		if other.Pledged.Epoch != c.Lost {
			continue
		}
		write, err := fsm.MemberChangeCommand(fsm.MemberChange{NodeID: c.NodeID, Identity: other.ID,
			Address: other.Address, Removed: true, Replica: true, Mark: r.cluster.Mark("it has returned after a recovery")})
		if err == nil {
			_, err = r.proposer.Propose(r.life, write, &c.Revision)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Awaits returns why this node takes no part in a cluster because of a recovery, "" if it does.
func (r *Recoverer) Awaits() string {
	if !r.cluster.Pledged() {
		return ""
	}
	if err := r.fault.Load(); err != nil {
		return fmt.Sprintf("this node has left its cluster for a recovery, and cannot go on: %v", err)
	}
	return "this node has left its cluster for a recovery, and waits for the state of that. If no node has a leader, " +
		"the recovery was interrupted: repeat `aiondb-ha recover`"
}

// Warnings describes what is left to do after a recovery.
func (r *Recoverer) Warnings() (all []findings.Finding) {
	if why := r.Awaits(); why != "" {
		return findings.Each(findings.RecoveryPending, r.local, why)
	}
	for _, c := range metadata.LostMembers(r.cluster.State()) {
		text := fmt.Sprintf("node %s was lost in the recovery of %s: start it, and it returns without a vote. "+
			"If its disk is gone, start it empty with the same ID and run `aiondb-ha node replace %[1]s`. If it stays away, "+
			"or has joined with a new ID, run `aiondb-ha node remove %[1]s`. Give the votes back with `aiondb-ha move`",
			c.NodeID, c.At.Format(time.RFC3339))
		all = append(all, findings.New(findings.LostInRecovery, c.NodeID, text))
	}
	return all
}
