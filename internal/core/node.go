package core

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Node is a member of the cluster. Construct and Connect set its exported fields, which
// never change. Its methods are safe for concurrent use once Start has returned. After
// Close they return failover.ErrClosed.
type Node struct {
	Guard     *fencing.Guard
	FSM       *fsm.FSM
	Health    *Health
	Consensus *consensus.Consensus
	Driver    *failover.Driver
	Disk      *Disk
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

	env        *env
	ledger     *ledger
	inspector  *inspector
	proposer   *proposer
	membership *membership
	lease      failover.Lease // as the driver has it

	end      context.CancelFunc // of env.life
	tasks    sync.WaitGroup     // of upkeep
	once     sync.Once
	closeErr error // of once
}

// Parts holds the parts of a node before they are connected. The driver sees the others
// only through Driver, so a simulation can replace them with wrappers.
type Parts struct {
	Driver failover.DriverConfig

	node *Node
}

// New makes a node. Nothing runs before Start.
func New(cfg Config) (*Node, error) { return Construct(cfg).Connect() }

// Construct makes the parts of a node.
func Construct(cfg Config) *Parts {
	cfg.Meter = cmp.Or(cfg.Meter, new(pace.Meter))
	if db, waits := cfg.Database.(failover.DistanceAware); waits {
		db.UseRoundTrips(failover.RoundTrips{Recent: cfg.Meter.Trip, Shortest: cfg.Meter.Path})
	}
	e := &env{cfg: cfg, fsm: fsm.New(cfg.Logger.Named("fsm"))}
	n := &Node{Guard: fencing.NewQuickGuard(cfg.Clock, cfg.Quick), FSM: e.fsm, env: e}
	n.Disk = &Disk{env: e, Store: cfg.Log, cancel: func() {}}
	n.ledger = &ledger{env: e, unread: failover.ErrStarting, marks: map[protocol.NodeID]custody.Mark{}}
	n.Roster = &Roster{env: e, ledger: n.ledger, heard: map[protocol.NodeID]seat{},
		met: map[protocol.NodeID]introduction{}, contacts: map[protocol.NodeID]contact{},
		strangers: strangers{of: map[protocol.NodeID]string{}}}
	n.proposer = &proposer{env: e, roster: n.Roster}
	n.Orders = &Orders{env: e, ledger: n.ledger, roster: n.Roster, proposer: n.proposer}
	n.inspector = &inspector{env: e, ledger: n.ledger, roster: n.Roster, proposer: n.proposer}
	n.Custodian = &Custodian{env: e, ledger: n.ledger, roster: n.Roster, proposer: n.proposer, inspector: n.inspector,
		orders: n.Orders}
	n.Reports = &Reports{env: e, roster: n.Roster, custodian: n.Custodian, disk: n.Disk,
		others: map[protocol.NodeID]*reported{}}
	n.Roster.reported, n.inspector.reports = n.Reports.learn, n.Reports
	n.Settings = DatabaseSettings{env: e}
	n.Settings.db, _ = cfg.Database.(failover.Configurable)
	n.Handovers = &Handovers{e}
	n.Timing = &Timekeeper{env: e, proposer: n.proposer, handovers: n.Handovers, reports: n.Reports, disk: n.Disk,
		changes: make(chan func(context.Context))}
	n.Members = &Members{env: e, roster: n.Roster, proposer: n.proposer, timing: n.Timing}
	n.Upgrades = &Upgrades{env: e, proposer: n.proposer, roster: n.Roster, reports: n.Reports, handovers: n.Handovers}
	n.Upgrades.db, _ = cfg.Database.(upgrade.Engine)
	n.Replicas = &Replicas{env: e, roster: n.Roster, ledger: n.ledger}
	n.Recoverer = &Recoverer{env: e, ledger: n.ledger, roster: n.Roster, proposer: n.proposer, upgrades: n.Upgrades}
	n.membership = &membership{env: e, roster: n.Roster, ledger: n.ledger, timing: n.Timing, recoverer: n.Recoverer}

	now := cfg.timesFor(cfg.Identity.Timing)
	e.times.Store(now)
	e.life, n.end = context.WithCancel(context.Background())
	e.dir = &directory{store: cfg.SaveIdentity, identified: n.ledger.identified, saving: make(chan struct{}, 1)}
	n.Health = newHealth(cfg.Local, now.Alive, cfg.MaxFailoverLag, n.Progress, n.Roster.removed)
	transport := consensus.NewTransport(cfg.Wire, consensus.Options{
		Local:         cfg.Local,
		Clock:         cfg.Clock,
		Guard:         n.Guard,
		Removed:       n.Roster.shuns,
		Applied:       n.FSM.Applied,
		Committed:     n.ledger.committed,
		Silent:        e.pledged,
		WriteInFlight: n.Disk.writeInFlight,
		StallLimit:    now.Stall,
		WriteTime:     n.Disk.writeTime,
		Failed:        n.fail,
		RoundTrip:     cfg.Meter.Trip,
		Prospect: func() (bool, protocol.Position) {
			status := e.driver.Status()
			return status.Ineligible == "", status.Position
		},
	})
	n.Consensus = consensus.New(transport)
	e.raft, e.guard, e.health, e.leader = n.Consensus, n.Guard, n.Health, router{e, newSharedReads()}
	return &Parts{node: n, Driver: failover.DriverConfig{
		Local:          cfg.Local,
		Raft:           n.Consensus,
		Lease:          transport,
		Peers:          cfg.Peers,
		Cluster:        cluster{e, n.ledger},
		Inspector:      n.inspector,
		Readiness:      n.Reports,
		Database:       cfg.Database,
		Floor:          cfg.Floor,
		Guard:          n.Guard,
		Health:         n.Health,
		Logger:         cfg.Logger.Named("failover"),
		Timing:         now.driver(),
		Timeouts:       failover.Timeouts{Stall: now.Stall, Drain: cfg.DrainTimeout, Resign: resignTimeout},
		PollInterval:   now.Poll,
		RoundTrips:     &failover.RoundTrips{Recent: cfg.Meter.Trip, Shortest: cfg.Meter.Path},
		MaxFailoverLag: cfg.MaxFailoverLag,
	}}
}

// Connect makes a node of the parts.
func (p *Parts) Connect() (*Node, error) {
	n := p.node
	driver, err := failover.NewDriver(p.Driver)
	if err != nil {
		n.end()
		return nil, err
	}
	n.Driver, n.env.driver, n.lease = driver, driver, p.Driver.Lease
	n.FSM.OnApply(func(c fsm.Change) {
		if concernsFailover(c) {
			n.Roster.seats.store(seats(n.env.state()))
			driver.ClusterChanged()
		}
	})
	if db, keeps := n.env.cfg.Database.(failover.LogKeeper); keeps { // last, because the database may ask at once
		db.KeepLogFor(n.Replicas.needs)
	}
	if db, asks := n.env.cfg.Database.(ops.Engine); asks {
		db.UseOperations(n.env.operations)
	}
	return n, nil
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
		{"disk", n.Disk.start},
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
	n.lease.Bar(n.env.cfg.Floor.Current().Epoch)
	return nil
}

func (n *Node) startUpkeep(context.Context) error {
	e, registry := n.env, &registrar{n.env, n.proposer}
	sets := &writeSets{env: e, proposer: n.proposer, roster: n.Roster}
	for _, task := range []func(){
		n.membership.join, n.membership.watchDismissal, n.Roster.watchQuorum, n.Custodian.keep,
		n.Timing.takeTurns, n.Timing.spread, registry.register,
		n.Reports.watchLinks, n.Reports.watchPackets, n.membership.watchClaims, e.locateMembers,
		e.every(pace.PollSlow, "the commit of the primary's position", registry.commitProgress),
		e.every(pace.PollSlow, "the choice of the timeout", n.Timing.choose),
		e.every(pace.Poll, "the change of a member", n.Members.advance),
		e.every(pace.Poll, "the watch of the replicas", n.Replicas.watch),
		e.every(pace.PollSlow, "the return of a lost node", n.Recoverer.readmit),
		sets.keep,
		n.Upgrades.keep,
	} {
		n.tasks.Go(task)
	}
	return nil
}

// Waiting returns why this node does not take part in the cluster, or "" if it does.
func (n *Node) Waiting() string { return n.env.dir.waits() }

// Progress returns the last committed position of a primary, which may have written more
// since.
func (n *Node) Progress() protocol.Position { return n.env.state().Progress() }

// fail closes the guard for good, and ends the requests and the upkeep. The owner of the node closes the rest.
func (n *Node) fail(err error) {
	n.Guard.CloseBelow(math.MaxUint64, err)
	n.env.cfg.Logger.Error("this node gives up its guard and its vote", "error", err)
	n.end()
}

// Life returns a context that ends when the node fails or Close begins. Consensus.Err returns the failure.
func (n *Node) Life() context.Context { return n.env.life }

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
		n.FSM.Updates().End(n.env.closed())
		// The driver may wait long for the database. If Raft led meanwhile, no node could become primary.
		raftClosed := make(chan error, 1)
		go func() { raftClosed <- n.Consensus.Close() }()
		n.closeErr = errors.Join(n.Driver.Close(), <-raftClosed, n.Disk.stop())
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

// cluster is the replicated state as the failover driver sees it.
type cluster struct {
	*env
	ledger *ledger
}

// History implements failover.Cluster.
func (c cluster) History() protocol.History { return c.state().History() }

// Established implements failover.Cluster.
func (c cluster) Established() protocol.Epoch { return c.state().Established() }

// Address implements failover.Cluster.
func (c cluster) Address(id protocol.NodeID) string {
	m, _ := c.state().Member(id)
	return m.Address
}

// Rules implements failover.Cluster. It omits a permit that has lapsed, or whose node has lost more since.
func (c cluster) Rules() machine.Rules {
	rules := c.rules()
	if rules.Permit.Node == protocol.NoNode || rules.Permit.Lossless {
		return rules
	}
	f, own, unread := c.ledger.facts(rules.Permit.After + 1)
	if f.Permit == nil || f.Permit.Node == c.cfg.Local && (unread != nil || !f.Covered(own)) {
		rules.Permit = machine.Permit{}
	}
	return rules
}

// concernsFailover reports whether the driver must read the replicated state after a
// change. It must after changes of members and of reserved keys, which hold the timeline
// history and the operators' rules. Writes of clients do not wake the driver.
func concernsFailover(c fsm.Change) bool {
	switch m := c.Command.(type) {
	case command.KvWrite:
		return bytes.HasPrefix(m.Key, []byte(fsm.ReservedPrefix))
	case command.AddNode, command.RemoveNode:
		return true
	}
	return c.Restored
}
