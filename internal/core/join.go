package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrNotJoined is returned while a node does not take part in a cluster.
var ErrNotJoined = errors.New("this node does not take part in the cluster yet")

// membership decides when this node begins to take part in the cluster, and when that ends.
type membership struct {
	local     protocol.NodeID
	cfg       *Config
	log       hclog.Logger
	life      upkeep.Life
	database  failover.Database
	fsm       *fsm.FSM
	raft      *consensus.Consensus
	dir       *directory.Directory
	cluster   *metadata.Cluster
	calls     *peers.Caller
	peers     *peers.Tracker
	ledger    *ledger.Ledger
	times     *atomic.Pointer[times]
	exit      *exit
	roster    *Roster
	timing    *Timekeeper
	recoverer *Recoverer
}

func (t *membership) startRaft(ctx context.Context, log *disk.Disk) error {
	conf := raftConfig(t.local, t.times.Load().Timing, t.cfg.RaftLogger)
	stores := consensus.Stores{Log: log, Stable: log, Snapshots: t.cfg.Snapshots, Epoch: t.lastEpoch(ctx)}
	used, err := raft.HasExistingState(stores.Log, stores.Stable, stores.Snapshots)
	if err != nil {
		return fmt.Errorf("read the Raft state: %w", err)
	}
	joins, err := t.settleIdentity(ctx, stores, used)
	if err != nil {
		return err
	}
	if used {
		if err := t.checkDirectory(stores); err != nil {
			return err
		}
	}
	t.ledger.Started()
	if !joins {
		t.dir.Waiting.Store("it has just started")
		return t.raft.Start(conf, raft.Configuration{}, t.fsm, stores)
	}
	if last, _ := log.LastIndex(); used && last == 0 && t.cfg.Identity.Founders != nil { // only a term may be stored
		err := logstore.Bootstrap(conf, log, log, t.cfg.Snapshots, t.cfg.Wire, firstVoters(t.cfg.Nodes))
		if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
			return fmt.Errorf("write the first configuration: %w", err)
		}
	}
	if err := t.raft.Start(conf, firstVoters(t.cfg.Nodes), t.fsm, stores); err != nil || used {
		return err
	}
	return t.dir.Amend(func(i *Identity) { i.Joined = true })
}

// lastEpoch returns the highest epoch in the floor and in the database. It does not wait long
// for the database: without its epoch, the node only takes longer to become primary.
func (t *membership) lastEpoch(ctx context.Context) protocol.Epoch {
	floor := t.cfg.Floor.Current().Epoch
	ctx, cancel := context.WithTimeout(ctx, t.times.Load().Ballot)
	defer cancel()
	if err := t.database.Fence(ctx, floor); err != nil { // before any other call
		return floor
	}
	position, err := t.database.Position(ctx)
	if err != nil {
		return floor
	}
	return max(floor, position.Timeline)
}

// settleIdentity decides at the start whether this node takes part in Raft at once. used
// reports whether Raft has state.
//
// A node without state must not: it would grant any vote and any ballot, and a majority of
// such nodes would begin a new cluster, whose empty state replaces that of the others.
func (t *membership) settleIdentity(ctx context.Context, stores consensus.Stores, used bool) (joins bool, err error) {
	identity := t.cfg.Identity
	switch {
	case used && identity.Joined: // nothing to write: the disk may be full
		t.dir.Is(identity)
		return true, nil
	case used:
		if s, err := (remains.Remains{Identity: identity, Stores: stores}).Replay(); err == nil { // the file may be lost
			identity.Cluster, identity.Recovery = s.Cluster, s.Side.Recovery
		}
		identity.Joined = true
	case identity.Joined: // Raft's state was lost, and the promises with it
		identity = directory.NewIdentity()
	}
	if !used && len(t.cfg.Nodes) == 1 && identity.ClusterID() == "" {
		alone, err := t.alone(ctx)
		if err != nil {
			return false, err
		}
		if alone {
			identity.Founders = map[protocol.NodeID]string{t.local: identity.ID}
			identity.Timing, _ = t.timing.founding(nil, 0)
			if first := t.cfg.timesFor(identity.Timing); first.settings == t.times.Load().settings { // as the parts have them
				t.times.Store(first)
			}
		}
	}
	if err := t.dir.Save(identity); err != nil {
		return false, err
	}
	return used || identity.Founders != nil, nil
}

// unmeasuredAnswers is how many waits for an answer a node that joins gives the others at most.
const unmeasuredAnswers = 3

// join waits until this node may take part in the cluster, and makes it do so.
func (t *membership) join() {
	if t.dir.Waits() == "" {
		return
	}
	for round, met := time.Duration(0), 0; t.dir.Waits() != ""; round++ {
		// Nothing is known about the distance of a node that has never answered, so some rounds wait longer.
		patience := t.calls.Distance().Answer() * (1 + round%unmeasuredAnswers)
		own, others := t.roster.introduction(), t.peers.AskAll(t.life, patience)
		founders, why := admission(t.local, own, others)
		accepted := directory.Seat{}
		for _, other := range others {
			if s := other.Seats[t.local]; s.Identity == own.ID && s.Revision > accepted.Revision {
				accepted, own.Cluster, own.Recovery = s, other.ClusterID(), other.Recovery
			}
		}
		var err error
		switch {
		case accepted.Identity != "":
			own.Since = accepted.Revision
			if err = cmp.Or(t.checkSeat(own.Identity, others), t.inheritFloor(others)); err == nil {
				err = t.takeSeat(own.Identity)
			}
			why = ""
		case founders != nil:
			met++
			if first, known := t.timing.founding(others, met); known {
				own.Timing = cmp.Or(own.Timing, first)
				err = t.begin(own.Identity, founders)
			} else {
				why = t.dir.Waits()
			}
		}
		if errors.Is(err, ErrReplaced) && t.dir.Own().Since > 0 { // until then, the recovered cluster can still seat it
			t.exit.leave(err)
			return
		} else if err != nil {
			why = err.Error()
		}
		before := t.dir.Waits()
		if t.dir.Waiting.Store(why); why != before && why != "" {
			t.log.Warn("this node does not take part in the cluster yet", "reason", why)
		}
		if !upkeep.Pause(t.life, pace.Retry.First) {
			return
		}
	}
	t.log.Info("this node takes part in the cluster")
}

// begin begins the cluster with the given founders. A crash in between is harmless: the node
// continues at its next start, because it has stored the founders.
func (t *membership) begin(identity Identity, founders map[protocol.NodeID]string) error {
	identity.Founders = founders
	if err := t.dir.Save(identity); err != nil {
		return err
	}
	if identity.Timing != nil { // before the first election
		if _, err := t.timing.switchTo(identity.Timing); err != nil {
			return err
		}
	}
	if err := t.raft.Join(firstVoters(t.cfg.Nodes)); err != nil {
		return err
	}
	identity.Joined = true
	return t.dir.Save(identity)
}

// takeSeat makes this node take part in the cluster, which has accepted its directory. It counts
// as joined when Raft has stored something. From then on it would need a new identity if that
// was lost.
func (t *membership) takeSeat(identity Identity) error {
	if err := t.dir.Save(identity); err != nil { // from now on, no other cluster reaches this node
		return err
	}
	if err := t.raft.Join(raft.Configuration{}); err != nil {
		return err
	}
	for t.raft.Raft().LastIndex() == 0 {
		if err := t.checkSeat(identity, t.glance()); err != nil {
			return err
		}
		if !upkeep.Pause(t.life, pace.Retry.First) {
			return ErrNotJoined
		}
	}
	identity.Joined = true
	return t.dir.Save(identity)
}
