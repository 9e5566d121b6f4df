package core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// handOverTimeout bounds how long Close waits for another node to take over.
const handOverTimeout = 3 * time.Second

// Node is a member of the cluster. Construct and Connect set its exported fields, which
// never change. Its methods are safe for concurrent use once Start has returned. After
// Close they return failover.ErrClosed.
type Node struct {
	Guard     *fencing.Guard
	FSM       *fsm.FSM
	Health    *Health
	Consensus *consensus.Consensus
	Driver    *failover.Driver
	Custodian *Custodian

	cfg   Config
	lease failover.Lease // as the driver has it
	disk  *disk

	member membership
	gone   atomic.Pointer[[]protocol.NodeID] // nodes that were removed
	delays sync.Map                          // why changes of members have to wait, by node; of this primary

	times     atomic.Pointer[times]
	adoptions chan adoption

	life     context.Context // ends when Close begins
	end      context.CancelFunc
	tasks    sync.WaitGroup // of upkeep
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
	n := &Node{
		Guard: fencing.NewQuickGuard(cfg.Clock, cfg.Quick),
		FSM:   fsm.New(cfg.Logger.Named("fsm")),
		cfg:   cfg,

		adoptions: make(chan adoption),
	}
	n.Custodian, n.member.saving = newCustodian(n), make(chan struct{}, 1)
	now := cfg.timesFor(cfg.Identity.Timing)
	n.times.Store(now)
	n.life, n.end = context.WithCancel(context.Background())
	n.Health = newHealth(cfg.Local, now.Alive, cfg.MaxFailoverLag, n.Progress, n.removed)
	n.disk = newDisk(n)
	transport := consensus.NewTransport(cfg.Wire, consensus.Options{
		Local:         cfg.Local,
		Clock:         cfg.Clock,
		Guard:         n.Guard,
		Removed:       n.removed,
		Applied:       n.FSM.Applied,
		Committed:     n.Custodian.committed,
		WriteInFlight: n.disk.writeInFlight,
		StallLimit:    now.Stall,
		WriteTime:     n.disk.writeTime,
	})
	n.Consensus = consensus.New(transport)
	return &Parts{node: n, Driver: failover.DriverConfig{
		Local:          cfg.Local,
		Raft:           n.Consensus,
		Lease:          transport,
		Peers:          cfg.Peers,
		Cluster:        permitted{cluster{n.FSM}, n.Custodian},
		Inspector:      n.Custodian,
		Database:       cfg.Database,
		Floor:          cfg.Floor,
		Guard:          n.Guard,
		Health:         n.Health,
		Logger:         cfg.Logger.Named("failover"),
		Timing:         now.driver(),
		Timeouts:       failover.Timeouts{Stall: now.Stall},
		PollInterval:   now.Poll,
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
	n.Driver, n.lease = driver, p.Driver.Lease
	n.FSM.OnApply(func(c fsm.Change) {
		if concernsFailover(c) {
			n.noteRemoved()
			driver.ClusterChanged()
		}
	})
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
		{"raft", n.startRaft},
		{"disk", n.disk.start},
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

func (n *Node) startRaft(ctx context.Context) error {
	conf := raftConfig(n.cfg.Local, n.times.Load().Timing, n.cfg.RaftLogger)
	stores := consensus.Stores{Log: n.disk, Stable: n.disk, Snapshots: n.cfg.Snapshots,
		Epoch: n.lastEpoch(ctx)}
	used, err := raft.HasExistingState(stores.Log, stores.Stable, stores.Snapshots)
	if err != nil {
		return fmt.Errorf("read the Raft state: %w", err)
	}
	joins, err := n.settleIdentity(ctx, stores, used)
	if err != nil {
		return err
	}
	if used {
		if err := n.checkDirectory(stores); err != nil {
			return err
		}
	}
	n.Custodian.started()
	if !joins {
		n.member.wait("it has just started")
		return n.Consensus.Start(conf, raft.Configuration{}, n.FSM, stores)
	}
	if err := n.Consensus.Start(conf, firstVoters(n.cfg.Nodes), n.FSM, stores); err != nil || used {
		return err
	}
	identity := n.introduction().Identity
	identity.Joined = true
	return n.save(identity)
}

// lastEpoch returns the highest epoch in the floor and in the database. It does not wait long
// for the database: without its epoch, the node only takes longer to become primary.
func (n *Node) lastEpoch(ctx context.Context) protocol.Epoch {
	floor := n.cfg.Floor.Current().Epoch
	ctx, cancel := context.WithTimeout(ctx, n.times.Load().Ballot)
	defer cancel()
	if err := n.cfg.Database.Fence(ctx, floor); err != nil { // before any other call
		return floor
	}
	position, err := n.cfg.Database.Position(ctx)
	if err != nil {
		return floor
	}
	return max(floor, position.Timeline)
}

func (n *Node) startUpkeep(context.Context) error {
	n.tasks.Go(n.join)
	n.tasks.Go(n.register)
	n.tasks.Go(n.commitProgress)
	n.tasks.Go(n.watchQuorum)
	n.tasks.Go(n.adoptTimings)
	n.tasks.Go(n.spreadTiming)
	n.tasks.Go(n.changeMembers)
	n.tasks.Go(n.watchDismissal)
	n.tasks.Go(n.Custodian.keep)
	n.tasks.Go(n.followPriorities)
	n.tasks.Go(n.adjustWriteSet)
	return nil
}

// ChangeVoters gives one node a vote or takes one away. It works only on a primary whose
// database has confirmed the write quorum of the current voters; otherwise the error wraps
// consensus.ErrVotersUnconfirmed. Afterwards the primary begins a new epoch with the new
// quorum.
func (n *Node) ChangeVoters(ctx context.Context, change consensus.VoterChange) error {
	return n.Consensus.ChangeVoters(ctx, n.Driver.ConfirmedVoters, change)
}

// Close hands the primacy over if this node has it, and ends the node. It returns when
// everything that the node has started has ended. It may be called again, and returns the
// same result.
func (n *Node) Close() error {
	n.once.Do(func() {
		n.end()
		n.tasks.Wait()
		ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
		n.Driver.Resign(ctx)
		cancel()
		n.closeErr = n.shutDown()
	})
	return n.closeErr
}

// Abort is Close without handing over. Use it after a failed start.
func (n *Node) Abort() error {
	n.once.Do(func() {
		n.end()
		n.tasks.Wait()
		n.closeErr = n.shutDown()
	})
	return n.closeErr
}

func (n *Node) shutDown() error {
	n.FSM.Updates().End(failover.ErrClosed)
	return errors.Join(n.Driver.Close(), n.Consensus.Close(), n.disk.stop())
}

// HandleMessage answers a message of the node from, which the transport has authenticated.
// Call it only after Start has returned.
func (n *Node) HandleMessage(ctx context.Context, from protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	request, is := m.(protocol.ForwardRequest)
	if (n.Waiting() != "" || n.removed(from)) && (!is || request.Kind != protocol.ForwardIntroduce) {
		return nil, ErrNotJoined
	}
	if is {
		return n.serveForward(ctx, from, request), nil
	}
	reply, err := n.Driver.HandleMessage(ctx, from, m)
	return n.Custodian.withoutForeign(reply), err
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
type cluster struct{ fsm *fsm.FSM }

var _ failover.Cluster = cluster{}

// History implements failover.Cluster.
func (c cluster) History() (h protocol.History) {
	c.fsm.Read(func(s *fsm.State) { h = s.History() })
	return h
}

// Established implements failover.Cluster.
func (c cluster) Established() (epoch protocol.Epoch) {
	c.fsm.Read(func(s *fsm.State) { epoch = s.Established() })
	return epoch
}

// Address implements failover.Cluster.
func (c cluster) Address(id protocol.NodeID) (addr string) {
	c.fsm.Read(func(s *fsm.State) {
		if m, there := s.Member(id); there {
			addr = m.Address
		}
	})
	return addr
}

// Rules implements failover.Cluster.
func (c cluster) Rules() (rules machine.Rules) {
	c.fsm.Read(func(s *fsm.State) { rules = consensus.Rules(s) })
	return rules
}
