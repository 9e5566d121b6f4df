package core

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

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
	n := &Node{cfg: &cfg, Guard: fencing.NewQuickGuard(cfg.Clock, cfg.Quick), FSM: fsm.New(cfg.Logger.Named("fsm")),
		life: upkeep.Life{Node: cfg.Local, Log: cfg.Logger}}
	n.life.Context, n.end = context.WithCancel(context.Background())
	now := cfg.timesFor(cfg.Identity.Timing)
	n.times.Store(now)
	transport := n.buildRooms()
	n.buildAdvisers()
	return &Parts{node: n, Driver: failover.DriverConfig{
		Local:          cfg.Local,
		Raft:           n.Consensus,
		Lease:          transport,
		Peers:          cfg.Peers,
		Cluster:        driverCluster{cfg.Local, n.cluster, n.ledger},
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

// buildRooms makes Raft and the packages below the owners. A closure stands for a part that is made later.
func (n *Node) buildRooms() *consensus.Transport {
	cfg, now := n.cfg, n.times.Load()
	n.dir = directory.New(cfg.SaveIdentity, func(own Identity) { n.ledger.Identified(own) })
	n.cluster = &metadata.Cluster{Local: cfg.Local, FSM: n.FSM, Directory: n.dir}
	n.ledger = ledger.New(ledger.Config{Local: cfg.Local, Address: cfg.Address, Joined: cfg.Identity.Joined,
		Memo: cfg.Memo, SaveMemo: cfg.SaveMemo, SetCluster: cfg.Port.SetCluster, Database: cfg.Database,
		Logger: cfg.Logger}, n.cluster)
	n.calls = &peers.Caller{Peers: cfg.Peers, Local: cfg.Local, Meter: cfg.Meter,
		Heartbeat: func() protocol.Heartbeat { return n.Driver.Heartbeat() }}
	n.Health = peers.NewHealth(cfg.Local, now.Alive, cfg.MaxFailoverLag, n.Progress,
		func(id protocol.NodeID) bool { return n.peers.Removed(id) })
	n.peers = peers.NewTracker(peers.Config{Calls: n.calls, Others: cfg.Others, Dial: cfg.Dial, Learn: n.ledger.Learn,
		Directory: n.dir, Health: n.Health, Logger: cfg.Logger,
		Voters:   func() []protocol.NodeID { return n.Consensus.Voters() },
		Progress: func() (uint64, protocol.Position) { return n.FSM.Applied(), n.Driver.Status().Position }})
	transport := consensus.NewTransport(cfg.Wire, consensus.Options{
		Local:         cfg.Local,
		Clock:         cfg.Clock,
		Guard:         n.Guard,
		Removed:       n.peers.Shuns,
		Suspect:       n.suspect,
		Applied:       n.FSM.Applied,
		Committed:     n.ledger.Committed,
		Silent:        n.cluster.Pledged,
		WriteInFlight: func() time.Time { return n.Disk.WriteInFlight() },
		StallLimit:    now.Stall,
		WriteTime:     func() time.Duration { return n.Disk.WriteTime() },
		Failed:        n.fail,
		RoundTrip:     cfg.Meter.Trip,
		Prospect: func() (bool, protocol.Position) {
			status := n.Driver.Status()
			return status.Ineligible == "", status.Position
		},
	})
	n.Consensus = consensus.New(transport)
	n.cluster.Raft = n.Consensus
	n.Disk = disk.New(disk.Config{Local: cfg.Local, ProbeDisk: cfg.ProbeDisk, CheckRoom: cfg.CheckRoom,
		DiskUse: cfg.DiskUse, Database: cfg.Database, Logger: cfg.Logger, Waits: n.dir.Waits,
		Stall:     func() time.Duration { return n.times.Load().Stall },
		Heartbeat: func() time.Duration { return n.times.Load().Heartbeat }}, cfg.Log, n.Consensus)
	n.leader = route.NewRouter(n.life, n.cluster, cfg.Log, n.calls)
	n.proposer = route.NewProposer(n.leader, n.peers)
	return transport
}

// buildAdvisers makes the owners that the driver asks, and those that they need. Connect gives them the driver.
func (n *Node) buildAdvisers() {
	cfg := n.cfg
	n.operations = &operations{raft: n.Consensus, cluster: n.cluster, peers: n.peers, times: &n.times,
		database: cfg.Database}
	n.exit = &exit{log: cfg.Logger, raft: n.Consensus, dir: n.dir}
	n.Roster = &Roster{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, database: cfg.Database,
		raft: n.Consensus, dir: n.dir, cluster: n.cluster, calls: n.calls, peers: n.peers, health: n.Health,
		ledger: n.ledger, times: &n.times, heard: map[protocol.NodeID]directory.Seat{}}
	n.Orders = &Orders{local: cfg.Local, log: cfg.Logger, life: n.life, database: cfg.Database, raft: n.Consensus,
		cluster: n.cluster, calls: n.calls, peers: n.peers, ledger: n.ledger, leader: n.leader, proposer: n.proposer,
		roster: n.Roster}
	n.inspector = &inspector{local: cfg.Local, life: n.life, raft: n.Consensus, cluster: n.cluster, calls: n.calls,
		peers: n.peers, ledger: n.ledger, proposer: n.proposer, times: &n.times, roster: n.Roster}
	n.Custodian = &Custodian{local: cfg.Local, log: cfg.Logger, life: n.life, raft: n.Consensus, dir: n.dir,
		cluster: n.cluster, calls: n.calls, peers: n.peers, health: n.Health, ledger: n.ledger, proposer: n.proposer,
		exit: n.exit, orders: n.Orders, inspector: n.inspector}
	n.Reports = &Reports{local: cfg.Local, cfg: cfg, database: cfg.Database, fsm: n.FSM, raft: n.Consensus,
		cluster: n.cluster, calls: n.calls, peers: n.peers, ledger: n.ledger, disk: n.Disk, times: &n.times,
		strain: &n.strain, ordered: &n.ordered, moveStep: &n.moveStep, operations: n.operations, roster: n.Roster,
		custodian: n.Custodian}
	n.inspector.reports = n.Reports
}

// buildActors makes the owners that act through the driver and Raft. Each gets only owners that are made before it.
func (n *Node) buildActors() {
	cfg := n.cfg
	n.Settings = DatabaseSettings{fsm: n.FSM, leader: n.leader, proposer: n.proposer}
	n.Handovers = &Handovers{local: cfg.Local, cfg: cfg, driver: n.Driver, calls: n.calls, leader: n.leader,
		ordered: &n.ordered, operations: n.operations}
	n.Timing = &Timekeeper{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, fsm: n.FSM, raft: n.Consensus,
		driver: n.Driver, guard: n.Guard, dir: n.dir, cluster: n.cluster, calls: n.calls, peers: n.peers,
		health: n.Health, disk: n.Disk, proposer: n.proposer, times: &n.times, strain: &n.strain,
		operations: n.operations, roster: n.Roster, reports: n.Reports, handovers: n.Handovers,
		changes: make(chan func(context.Context))}
	n.Members = &Members{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, fsm: n.FSM, raft: n.Consensus,
		driver: n.Driver, dir: n.dir, cluster: n.cluster, calls: n.calls, peers: n.peers, leader: n.leader,
		proposer: n.proposer, moveStep: &n.moveStep, operations: n.operations, reports: n.Reports, timing: n.Timing}
	n.Upgrades = &Upgrades{local: cfg.Local, log: cfg.Logger, life: n.life, fsm: n.FSM, raft: n.Consensus,
		driver: n.Driver, cluster: n.cluster, calls: n.calls, peers: n.peers, leader: n.leader, proposer: n.proposer,
		operations: n.operations, handovers: n.Handovers}
	n.Replicas = &Replicas{local: cfg.Local, raft: n.Consensus, guard: n.Guard, dir: n.dir, cluster: n.cluster,
		calls: n.calls, peers: n.peers, ledger: n.ledger}
	n.Recoverer = &Recoverer{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, database: cfg.Database,
		raft: n.Consensus, driver: n.Driver, dir: n.dir, cluster: n.cluster, calls: n.calls, peers: n.peers,
		ledger: n.ledger, proposer: n.proposer, roster: n.Roster, upgrades: n.Upgrades, operations: n.operations,
		pledging: make(chan struct{}, 1)}
	n.membership = &membership{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, database: cfg.Database,
		fsm: n.FSM, raft: n.Consensus, dir: n.dir, cluster: n.cluster, calls: n.calls, peers: n.peers, ledger: n.ledger,
		times: &n.times, exit: n.exit, roster: n.Roster, timing: n.Timing, recoverer: n.Recoverer}
	n.registrar = &registrar{local: cfg.Local, cfg: cfg, log: cfg.Logger, life: n.life, database: cfg.Database,
		driver: n.Driver, cluster: n.cluster, calls: n.calls, leader: n.leader, proposer: n.proposer}
	n.writeSets = &writeSets{life: n.life, driver: n.Driver, guard: n.Guard, cluster: n.cluster, calls: n.calls,
		peers: n.peers, proposer: n.proposer}
	n.Settings.db, _ = cfg.Database.(failover.Configurable)
	n.Upgrades.db, _ = cfg.Database.(upgrade.Engine)
}

// Connect makes a node of the parts.
func (p *Parts) Connect() (*Node, error) {
	n := p.node
	driver, err := failover.NewDriver(p.Driver)
	if err != nil {
		n.end()
		return nil, err
	}
	n.Driver, n.lease = driver, p.Driver.Lease
	n.exit.driver, n.inspector.driver, n.Custodian.driver, n.Reports.driver = driver, driver, driver, driver
	n.buildActors()
	n.FSM.OnApply(func(c fsm.Change) {
		if concernsFailover(c) {
			n.peers.SetSeats(metadata.Seats(n.cluster.State()))
			driver.ClusterChanged()
		}
	})
	if db, keeps := n.cfg.Database.(failover.LogKeeper); keeps { // last, because the database may ask at once
		db.KeepLogFor(n.Replicas.needs)
	}
	if db, asks := engine.As[ops.Engine](n.cfg.Database); asks {
		db.UseOperations(n.operations.running)
	}
	if db, consumed := engine.As[engine.Consumed](n.cfg.Database); consumed {
		db.UseForcedAfter(n.Orders.forcedAfter)
	}
	if db, archives := n.cfg.Database.(archiving.Engine); archives {
		n.Reports.archiveNote = db.ShareArchive(archiving.Peers{History: p.Driver.Cluster.History,
			Notes: func() map[protocol.NodeID][]byte { return n.peers.Snapshot().ArchiveNotes() }})
	}
	return n, nil
}

// driverCluster is the replicated state as the failover driver sees it.
type driverCluster struct {
	local   protocol.NodeID
	cluster *metadata.Cluster
	ledger  *ledger.Ledger
}

// History implements failover.Cluster.
func (c driverCluster) History() protocol.History { return c.cluster.State().History() }

// Established implements failover.Cluster.
func (c driverCluster) Established() protocol.Epoch { return c.cluster.State().Established() }

// Address implements failover.Cluster.
func (c driverCluster) Address(id protocol.NodeID) string {
	m, _ := c.cluster.State().Member(id)
	return m.Address
}

// Rules implements failover.Cluster. It omits a permit that has lapsed, or whose node has lost more since.
func (c driverCluster) Rules() machine.Rules {
	rules := c.cluster.Rules()
	if rules.Permit.Node == protocol.NoNode || rules.Permit.Lossless {
		return rules
	}
	f, own, unread := c.ledger.Facts(rules.Permit.After + 1)
	if f.Permit == nil || f.Permit.Node == c.local && (unread != nil || !f.Covered(own)) {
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
