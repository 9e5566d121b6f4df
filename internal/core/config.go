package core

import (
	"context"
	"io"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Config holds what a node needs. All fields are required, except Quick, Derive, DiskUse, Fitness, KeepState,
// Locate, Meter, Automatic, LowCPUPriority, DrainTimeout and MaxFailoverLag.
// The caller has validated the settings. It closes what it passes here after the node; the
// node closes only Wire.
type Config struct {
	Local protocol.NodeID
	// Nodes has the Raft addresses of the first voters; node N is Nodes[N-1]. Without them, the
	// node joins a running cluster.
	Nodes        []string
	Address      string                   // Raft address of this node
	Others       func() []protocol.NodeID // all other nodes whose address is known
	DatabaseAddr string                   // registered for clients and replicas
	// Locate is told the addresses in Raft's configuration whenever they change.
	Locate func(members map[protocol.NodeID]string)

	Identity     Identity // of the state directory, as last saved; NewIdentity() for a new one
	SaveIdentity func(Identity) error
	Memo         ledger.Memo // as last saved; zero if there is none
	SaveMemo     func(ledger.Memo) error
	Port         Port
	// KeepState stores a backup of the replicated state outside of the state directory, durably, and returns where.
	KeepState func(write func(io.Writer) error) (string, error)

	Log       logstore.Store
	Snapshots raft.SnapshotStore
	ProbeDisk func() error // writes a few bytes to the disk of Log and syncs it
	CheckRoom func() error // returns an error if that disk is full
	// DiskUse measures the state directory. nil: the log is shortened only as Timing says.
	DiskUse func() (disk.Use, error)
	Floor   *fencing.Floor // see PrepareFloor
	// Fitness returns what the caller knows about the node's files and credentials. It must not block.
	Fitness func() peers.Fitness

	Wire     consensus.Inner   // carries Raft's messages
	Peers    failover.Peers    // carries all other messages
	Database failover.Database // failover.Witness{} for a voter without data

	// Dial opens a new connection for Peers to a node. It is called regularly for each voter that lives, so it may also
	// keep connections open for a failover. nil: firewalls are not looked for.
	Dial func(context.Context, protocol.NodeID) error

	// Meter gets the round trips that the node measures. The caller may add its own. nil: a new one.
	Meter *pace.Meter

	Clock func() time.Duration // elapsed time that includes suspension; see fencing.NewGuard
	Quick fencing.QuickClock   // nil: the guard always asks Clock

	// Settings are used until the cluster has a timing. Identity.Timing takes precedence.
	Settings Settings
	// Automatic means that nobody has set them. A cluster that this node begins then chooses its timeout.
	Automatic bool
	// LowCPUPriority means that this node competes with the processes of its server; see plan.Need.WithLowCPUPriority.
	LowCPUPriority bool
	// Derive returns what follows from settings. nil: TimingFor.
	Derive func(Settings) Timing
	// Priority is how much this node should be primary, compared with the others.
	Priority int
	// DrainTimeout bounds the drain before a planned end of the sessions. 0: failover.DefaultDrainTimeout.
	DrainTimeout time.Duration
	// MaxFailoverLag is how many LSNs a node may be behind the last known position of the
	// primary and still be promoted. 0 means no limit.
	MaxFailoverLag uint64
	Logger         hclog.Logger
	RaftLogger     hclog.Logger // for Raft, which logs every attempt to reach a node
}

// Settings are the durations that an operator sets, and the size of the cluster.
type Settings struct {
	CheckInterval   time.Duration
	CheckTimeout    time.Duration
	ElectionTimeout time.Duration
	GossipInterval  time.Duration // between two probes; each asks one node
	Nodes           int
}

// Timing holds the durations and limits of a node. TimingFor derives them from the
// settings, and nothing else does.
type Timing struct {
	Lease time.Duration // D, committed with each promotion
	Stall time.Duration // a write that takes longer means that the disk hangs
	Alive time.Duration // how long a node counts as reachable after gossip last heard of it

	Heartbeat         time.Duration // silence after which followers consider the leader dead
	Election          time.Duration // Raft waits for one to two of these
	Commit            time.Duration // until followers learn of a commit without a later message
	SnapshotInterval  time.Duration // between two checks whether a snapshot is due
	SnapshotThreshold uint64        // entries after which a snapshot is due
	TrailingLogs      uint64        // entries that a snapshot leaves in the log

	Ballot   time.Duration // one round of a ballot
	StepDown time.Duration // time within which a transferred leadership must end
	Poll     time.Duration // between two polls of the driver
}

const (
	// maxAppendEntries limits the entries that Raft stores at once, in the loop that also
	// answers votes. Package consensus limits their bytes.
	maxAppendEntries = 64

	// stepDownRounds is how many election timeouts a transferred leadership may take to end.
	stepDownRounds = 4
	// probesMissed is how many rounds of gossip may pass without hearing of a node.
	probesMissed = 3
)

// TimingFor derives the timing of a node from its settings.
func TimingFor(s Settings) Timing {
	defaults := raft.DefaultConfig()
	return Timing{
		Lease: fencing.LeaseFor(s.CheckTimeout), // shorter than the time after which a silent leader is replaced
		Stall: consensus.StallLimit(s.CheckTimeout),
		Alive: max(s.CheckTimeout, probesMissed*s.GossipInterval*time.Duration(max(s.Nodes-1, 1))),

		Heartbeat: s.CheckTimeout,
		// Raft waits for one to two of these. With half of the setting, no attempt takes
		// longer than the setting.
		Election:          max(s.ElectionTimeout/2, s.CheckTimeout),
		Commit:            pace.Tick / 2,
		SnapshotInterval:  2 * time.Minute,
		SnapshotThreshold: defaults.SnapshotThreshold,
		TrailingLogs:      defaults.TrailingLogs,

		Ballot:   s.ElectionTimeout,
		StepDown: stepDownRounds * s.ElectionTimeout,
		Poll:     s.CheckInterval,
	}
}

// raftConfig returns the configuration of Raft. All other fields keep the defaults of
// hashicorp/raft.
//
// Two defaults matter. Pre-votes stay on. Commits are not restored from the store at
// start (RestoreCommittedLogs), because then a node without a snapshot stays a follower
// forever, and a long replay blocks the start.
func raftConfig(local protocol.NodeID, t Timing, log hclog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = consensus.ServerID(local)
	c.HeartbeatTimeout = t.Heartbeat
	// Raft's own lease may be this long, because ours has expired by then. A shorter one
	// causes elections on busy machines.
	c.LeaderLeaseTimeout = t.Heartbeat
	c.ElectionTimeout = t.Election
	c.CommitTimeout = t.Commit
	c.MaxAppendEntries = maxAppendEntries
	c.BatchApplyCh = true // so that Raft finds all entries that Consensus.Submit has passed to it
	c.SnapshotInterval, c.SnapshotThreshold, c.TrailingLogs = t.SnapshotInterval, t.SnapshotThreshold, t.TrailingLogs
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true // it puts the IDs of nodes into the names of metrics
	c.Logger = log
	return c
}

// firstVoters returns the first configuration of a new cluster.
func firstVoters(nodes []string) raft.Configuration {
	var c raft.Configuration
	for i, addr := range nodes {
		c.Servers = append(c.Servers, raft.Server{
			Suffrage: raft.Voter, ID: consensus.ServerID(protocol.NodeID(i + 1)), Address: raft.ServerAddress(addr)})
	}
	return c
}
