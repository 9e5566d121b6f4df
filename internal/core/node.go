package core

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Node is a member of the cluster. Construct and Connect set its exported fields, which
// never change. Its methods are safe for concurrent use once Start has returned. After
// Close they return failover.ErrClosed.
type Node struct {
	Guard     *fencing.Guard
	FSM       *fsm.FSM
	Health    *peers.Health
	Consensus *consensus.Consensus
	Driver    *failover.Driver
	Disk      *disk.Disk
	Roster    *Roster
	Custodian *Custodian
	Orders    *Orders
	Recoverer *Recoverer
	Reports   *Reports
	Members   *Members
	Replicas  *Replicas
	Timing    *Timekeeper
	Handovers *Handovers
	Upgrades  *Upgrades
	Settings  DatabaseSettings

	cfg        *Config
	life       upkeep.Life
	dir        *directory.Directory
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	ledger     *ledger.Ledger
	leader     *route.Router
	proposer   *route.Proposer
	operations *operations
	exit       *exit
	inspector  *inspector
	membership *membership
	registrar  *registrar
	writeSets  *writeSets
	lease      failover.Lease // as the driver has it

	// One owner writes each of these values, and others read it.
	times    atomic.Pointer[times]           // by Timekeeper
	strain   upkeep.Shared[plan.Strain]      // by Timekeeper
	ordered  upkeep.Shared[peers.Switchover] // by Handovers
	moveStep upkeep.Shared[string]           // by Members

	end      context.CancelFunc // of life
	tasks    sync.WaitGroup     // of upkeep
	once     sync.Once
	closeErr error // of once
}

// Step is one step of a start.
type Step struct {
	Name string
	Take func(context.Context) error
}

// Steps returns the steps of Start in their order, which the package comment explains.
func (n *Node) Steps() []Step {
	return []Step{
		{"floor", n.keepPromises},
		{"raft", func(ctx context.Context) error { return n.membership.startRaft(ctx, n.Disk) }},
		{"disk", n.Disk.Start},
		{"driver", n.Driver.Start},
		{"upkeep", n.startUpkeep},
	}
}

// Start makes the node take part in the cluster. ctx bounds the start only. After an error,
// call Abort.
func (n *Node) Start(ctx context.Context) error { return Take(ctx, n.Steps()) }

// Take runs steps until one fails.
func Take(ctx context.Context, steps []Step) error {
	for _, s := range steps {
		if err := s.Take(ctx); err != nil {
			return fmt.Errorf("start the node, step %q: %w", s.Name, err)
		}
	}
	return nil
}

// keepPromises makes this node support no leader of an epoch below its durable floor (I5).
func (n *Node) keepPromises(context.Context) error {
	n.lease.Bar(n.cfg.Floor.Current().Epoch)
	return nil
}

func (n *Node) startUpkeep(context.Context) error {
	n.Roster.locateMembers()
	for _, task := range []func(){
		n.exchange, n.membership.join, n.membership.watchClaims, n.Custodian.keep,
		n.Timing.takeTurns, n.Timing.spread, n.registrar.register, n.writeSets.keep, n.Upgrades.keep,
		n.life.Every(pace.Poll, "the watch of the members", func() error {
			n.Roster.locateMembers()
			return n.Replicas.watch()
		}),
		n.life.Every(pace.Poll, "the change of a member", n.Members.advance),
		n.life.Every(pace.PollSlow, "the choice of the timeout", func() error {
			n.Roster.watchQuorum()
			return n.Timing.choose()
		}),
		n.life.Every(pace.PollSlow, "a commit of the primary", func() error {
			return errors.Join(n.registrar.commitProgress(), n.Recoverer.readmit())
		}),
	} {
		n.tasks.Go(task)
	}
	return nil
}

// exchange observes the other nodes, until this one closes or is no longer a member.
func (n *Node) exchange() { n.peers.Exchange(n.life)(n.membership.stays) }

// Waiting returns why this node does not take part in the cluster, or "" if it does.
func (n *Node) Waiting() string { return n.dir.Waits() }

// Progress returns the last committed position of a primary, which may have written more
// since.
func (n *Node) Progress() protocol.Position { return n.cluster.State().Progress() }

// fail closes the guard for good, and ends the requests and the upkeep. The owner of the node closes the rest.
func (n *Node) fail(err error) {
	n.Guard.CloseBelow(math.MaxUint64, err)
	n.cfg.Logger.Error("this node gives up its guard and its vote", "error", err)
	n.end()
}

// Life returns a context that ends when the node fails or Close begins. Consensus.Err returns the failure.
func (n *Node) Life() context.Context { return n.life }

// Close hands the primacy over if this node has it, and ends the node. It returns when
// everything that the node has started has ended. It may be called again, and returns the
// same result.
func (n *Node) Close() error { return n.shutDown(n.Handovers.resign) }

// Abort is Close without handing over. Use it after a failed start.
func (n *Node) Abort() error { return n.shutDown(func() {}) }

func (n *Node) shutDown(resign func()) error {
	n.once.Do(func() {
		n.end()
		n.tasks.Wait()
		if n.Consensus.Err() == nil { // a handover needs Raft
			resign()
		}
		n.FSM.Updates().End(n.cluster.Closed())
		// The driver may wait long for the database. If Raft led meanwhile, no node could become primary.
		raftClosed := make(chan error, 1)
		go func() { raftClosed <- n.Consensus.Close() }()
		n.closeErr = errors.Join(n.Driver.Close(), <-raftClosed, n.Disk.Stop())
	})
	return n.closeErr
}

// ErrFloorLost is returned for a node that has state but no floor.
var ErrFloorLost = errors.New("without the fencing file this node could break an earlier promise: restore the file")

// PrepareFloor creates the floor of a new node. A node that has state may have made
// promises, so its floor is never created anew (I2): the error then wraps ErrFloorLost.
func PrepareFloor(floor *fencing.Floor, log logstore.Store) error {
	if !floor.Missing() {
		_ = floor.Reserve() // Promise tries again, and reports the error
		return nil
	}
	// A node that has a snapshot has a term in its log store, too.
	used, err := raft.HasExistingState(log, log, raft.NewInmemSnapshotStore())
	if err != nil {
		return fmt.Errorf("read the Raft state: %w", err)
	}
	if used {
		return fmt.Errorf("%s is missing: %w", floor.Path(), ErrFloorLost)
	}
	return floor.Create(time.Now())
}
