package ha

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/leader"
	"github.com/aiondb/aiondb-ha/internal/logonce"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrWrongSecret is returned when the running nodes have another cluster secret.
var ErrWrongSecret = transport.ErrWrongSecret

// Open starts a node that takes part in the cluster and drives db. ctx bounds the start
// only. Close the Node before db. Open is Prepare followed by Prepared.Open.
func Open(ctx context.Context, cfg Config, db Database) (*Node, error) {
	p, err := Prepare(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return p.Open(ctx, db)
}

// WhileLeading returns a Database without data that runs job while its node leads. Pass one to Open on each node of a
// program that only needs a leader. The job may begin before Open returns. For a nil job, the result is nil.
//
// ctx ends with the node's lease, and so before the job of another node begins. Its Err and Done read the clock, so
// they are right also just after a freeze of the process. A context that was derived from it earlier may end a moment
// later: ask ctx itself before each step.
//
// token is higher than that of every earlier call in the cluster. The process can freeze right after it has asked ctx,
// so send the token with each write, and let the receiver refuse one below the highest that it has seen.
//
// If job returns after ctx has ended, its result is ignored, and it is called again when this node has a lease. If it
// returns nil earlier, the node stays leader, and the next call is in the next epoch. If it returns an error earlier,
// another node takes over. A panic is not recovered. The calls of one node never overlap. Close and other planned
// handovers end ctx, and wait for job for at most Config.DrainTimeout before another node begins.
// See docs/library/leader.md.
func WhileLeading(job func(ctx context.Context, token uint64) error) Database {
	if job == nil {
		return nil
	}
	return leader.New(job)
}

// Errors that callers can test with errors.Is.
var (
	// ErrNoQuorum is returned when too few voters answer to decide anything.
	ErrNoQuorum = failover.ErrNoQuorum
	// ErrOutcomeUnknown is returned when a request may have been carried out, or may be
	// carried out later.
	ErrOutcomeUnknown = failover.ErrOutcomeUnknown
	// ErrNotLeader is returned when no Raft leader could be reached. Nothing was done.
	ErrNotLeader = failover.ErrNotLeader
	// ErrStarting is returned by the methods Position and Promote of a Database that is starting.
	ErrStarting = failover.ErrStarting

	// ErrNotPrimary is returned when the database of this node is not primary.
	ErrNotPrimary = failover.ErrNotPrimary
	// ErrClosed is returned after Close, and after a failure.
	ErrClosed = failover.ErrClosed
	// ErrFailed is wrapped by the error of a node that has failed; see Node.Err.
	ErrFailed = failstop.ErrFailed
	// ErrNoSuccessor is returned by Switchover if no target answers or is ready. Nothing has changed.
	ErrNoSuccessor = failover.ErrNoSuccessor
)

// QuorumError contains how many voters answer and how many are needed. It is ErrNoQuorum,
// and ErrOutcomeUnknown too if the request may still be carried out.
type QuorumError = failover.QuorumError

// Node is a running member of the cluster. Its methods are safe for concurrent use. After
// Close or a failure they return ErrClosed.
type Node struct {
	config    Config
	timed     bool // see Prepared
	started   time.Time
	core      *core.Node // Raft, the replicated state and the failover driver
	mux       *transport.Mux
	messenger *transport.Messenger
	gossip    *gossip.Gossip
	files     *statedir.Files
	describer Describer                 // nil if the database is none
	job       *leader.Runner            // nil unless the database is from WhileLeading
	warning   atomic.Pointer[[]Finding] // see SetFindings
	update    atomic.Pointer[string]    // see SetUpdateWarning

	addresses *transport.AddressBook
	recorder  *overview.Recorder
	readers   *core.Readers
	notices   transport.Notices

	credentials *credentials.Keeper
	access      *httpapi.Access
	auth        *httpapi.Auth
	handler     http.Handler

	life      context.Context // ends when Close begins
	end       context.CancelFunc
	tasks     sync.WaitGroup
	closeOnce sync.Once
	closeErr  error // of closeOnce
}

// How Raft uses the port.
const (
	raftConnPool    = 3  // idle connections kept for each peer
	raftMaxInFlight = 64 // AppendEntries requests in a pipeline
)

// Open starts the node. When it returns, the node takes part in the cluster and drives db,
// which must be nil for a witness. ctx bounds the start only. After an error p is closed.
func (p *Prepared) Open(ctx context.Context, db Database) (*Node, error) {
	switch {
	case p.config.Witness && db != nil:
		return nil, errors.Join(errors.New("a witness has no database: pass nil, or unset Witness"), p.Close())
	case p.config.Witness:
		db = failover.Witness{}
	case db == nil:
		return nil, errors.Join(errors.New("the database is nil: pass one, or set Witness"), p.Close())
	}
	n, err := p.construct(db)
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	if err := n.start(ctx); err != nil {
		aborted := n.core.Abort()
		p.tellPeers(ctx, err)
		return nil, errors.Join(err, aborted, n.closePort(), n.files.Close())
	}
	context.AfterFunc(n.core.Life(), func() {
		if n.core.Consensus.Err() != nil {
			_ = n.Close() // the host gets the error from its own call
		}
	})
	return n, nil
}

// construct makes the parts of the node and connects them. They do nothing yet. Messages
// of other nodes are accepted and wait.
func (p *Prepared) construct(db Database) (*Node, error) {
	n := &Node{
		config: p.config, started: time.Now(), mux: p.mux, files: p.files, access: p.access, credentials: p.keeper,
		addresses: p.nodes, timed: p.timed,
	}
	n.describer, _ = db.(Describer)
	n.job, _ = db.(*leader.Runner)
	n.readers = core.NewReaders(db, n.config.DrainTimeout)
	n.life, n.end = context.WithCancel(context.Background())
	log := n.config.Logger
	var err error
	n.gossip, err = gossip.New(gossip.Config{
		Local:        n.config.NodeID,
		Advertise:    n.config.AdvertiseAddr,
		Peers:        n.config.peers(),
		Keys:         n.mux.Identity().GossipKeys(),
		Transport:    n.mux.GossipTransport(),
		DatabaseAddr: n.config.DatabaseAddr,
		APIAddr:      n.config.APIAddr,
		Version:      n.config.Version,
		Heartbeat:    func() protocol.Heartbeat { return n.core.Driver.Heartbeat() },
		Report:       func() []byte { return findings.Pack(n.condition(), gossip.MaxReportLen) },
		RoundTrip:    func() time.Duration { return p.meter.Trip(protocol.NoNode) },
		Located:      n.mux.Hosts.Learn,
		Evidence:     n.observe,
		Logger:       log.Named("gossip"),
	})
	if err != nil {
		return nil, err
	}
	n.addresses.Ask(n.gossip.Lookup)
	n.messenger = transport.NewMessenger(n.mux, n.config.NodeID, n.addresses.Lookup, log.Named("messages"))
	raftLog := logonce.Logger(log.Named("raft"), time.Now)
	wire := transport.NewRaftTransport(n.mux, transport.RaftConfig{
		Advertise:   n.config.AdvertiseAddr,
		Lookup:      n.addresses.Lookup, // at every dial, because a node may restart with another address
		Logger:      raftLog,
		MaxPool:     raftConnPool,
		MaxInFlight: raftMaxInFlight,
		Timeout:     2 * pace.Near.Answer(),
	})
	n.core, err = core.New(core.Config{
		Local:          n.config.NodeID,
		Nodes:          n.config.Nodes,
		Address:        n.config.AdvertiseAddr,
		Others:         n.others,
		Locate:         n.locate,
		DatabaseAddr:   n.config.DatabaseAddr,
		Identity:       p.files.Identity,
		SaveIdentity:   p.files.SaveIdentity,
		Memo:           p.files.Memo,
		SaveMemo:       p.files.SaveMemo,
		KeepState:      p.files.KeepState,
		Port:           p.mux,
		Log:            p.files.Log,
		Snapshots:      p.files.Snapshots,
		ProbeDisk:      p.files.ProbeDisk,
		CheckRoom:      p.files.CheckRoom,
		DiskUse:        p.files.Use,
		Fitness:        n.fitness,
		Floor:          p.files.Floor,
		Wire:           wire,
		Peers:          n.messenger,
		Dial:           n.dialAhead(wire),
		Meter:          p.meter,
		Database:       db,
		Clock:          clock.Boot,
		Quick:          clock.Quick,
		Settings:       p.settings,
		Automatic:      p.automatic,
		LowCPUPriority: priority.Ordinary(),
		Priority:       n.config.Priority,
		DrainTimeout:   n.config.DrainTimeout,
		MaxFailoverLag: n.config.MaxFailoverLag,
		Logger:         log,
		RaftLogger:     raftLog,
	})
	if err != nil {
		p.tellPeers(n.life, err)
		return nil, errors.Join(err, wire.Close(), n.closePort())
	}
	if p.files.Lease != nil {
		n.core.Guard.ShowTo(p.files.Lease)
	}
	if p.config.LeaseMirror != nil {
		n.core.Guard.ShowTo(p.config.LeaseMirror)
	}
	n.recorder = n.newRecorder(p.meter.Trip)
	n.credentials.UseGossip(n.gossip)
	n.auth = httpapi.NewAuth(n.access, log.Named("api"))
	n.handler = httpapi.New(backend{n}, n.auth, log.Named("api"))
	return n, nil
}

// dialAhead returns core.Config.Dial. The core calls that regularly for each voter that lives, so it also keeps the
// connections open that an election needs.
func (n *Node) dialAhead(wire *transport.RaftTransport) func(context.Context, protocol.NodeID) error {
	return func(ctx context.Context, id protocol.NodeID) error {
		if err := n.messenger.Dial(ctx, id); err != nil {
			wire.CloseSpares(id)
			return err
		}
		wire.DialSpares(id)
		return nil
	}
}

// start starts the parts in their order.
func (n *Node) start(ctx context.Context) error {
	if err := n.core.Start(ctx); err != nil {
		return err
	}
	if differs := n.listWarning(); differs != "" {
		n.config.Logger.Warn(differs)
	}
	n.locate(n.core.Consensus.Addresses())
	n.messenger.Serve(n.handleMessage)
	if err := n.gossip.Start(); err != nil {
		return err
	}
	n.tasks.Go(func() { n.notices.Receive(n.life, n.mux) })
	n.tasks.Go(func() { n.recorder.Run(n.life) })
	n.tasks.Go(func() { n.credentials.Run(n.life) })
	n.tasks.Go(func() { n.core.Settings.Run(n.life) })
	return nil
}

// Close hands the primacy over if this node has it, demotes the database, leaves the
// cluster, and releases the port and the files. It returns when all of that is done. It may
// be called more than once, and returns the same result each time. After a failure the result includes Err.
//
// Close waits for the job of WhileLeading. If that job calls it, it returns nil as soon as the job's context has ended,
// and goes on when the job has returned. Call it again outside the job to wait for the result.
func (n *Node) Close() error { return n.job.Stop(n.close) }

func (n *Node) close() error {
	n.closeOnce.Do(func() {
		// A primary has a drain of its own, and a node that has failed must not wait.
		n.readers.Close(n.Err() == nil && n.core.Driver.Status().Role != protocol.RolePrimary)
		n.end()
		n.tasks.Wait()
		err := errors.Join(n.core.Close(), n.closePort(), n.files.Close())
		n.closeErr = errors.Join(n.core.Consensus.Err(), err)
	})
	return n.closeErr
}

// Done returns a channel that is closed when the node has failed, or when Close begins. Err tells which.
func (n *Node) Done() <-chan struct{} { return n.life.Done() }

// Err returns nil while the node runs, and ErrClosed after Close. After a failure, the error also wraps ErrFailed and
// the cause, and says what to do.
//
// A node fails if it cannot keep its state, for example because its file system has become read-only. It closes its
// guard, votes no more, and closes itself: it demotes the database, and releases the port and the files. Call Close to
// wait for that, and Open after the repair. A full disk is no failure.
func (n *Node) Err() error {
	if err := n.core.Consensus.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	if n.life.Err() != nil {
		return ErrClosed
	}
	return nil
}

// closePort closes what uses the HA port, then the port.
func (n *Node) closePort() error {
	return errors.Join(n.gossip.Close(), n.messenger.Close(), n.mux.Close())
}

// ID returns the ID of this node.
func (n *Node) ID() protocol.NodeID { return n.config.NodeID }

// SetWarning adds a warning of the embedder to Status, in place of the last one. "" removes it.
func (n *Node) SetWarning(text string) { n.SetFindings(Finding{Text: text}) }

// SetUpdateWarning is like SetWarning, for the news that the program of this node was updated on the disk. The status
// of the other nodes shows it too.
func (n *Node) SetUpdateWarning(text string) { n.update.Store(&text) }

// Guard returns the guard of this node. Every Promotion has the same one.
func (n *Node) Guard() *fencing.Guard { return n.core.Guard }

// Handler returns the HTTP API of the node: /v1, probes for load balancers, /metrics and
// the dashboard. Requests on loopback need a token if Credentials.API has any. Otherwise only
// the control of the cluster and the settings of the database need one, unless Linux confirms
// that the caller is root or the user of this process. Other requests need a token and TLS.
// Serve the handler with an *http.Server, which provides the addresses of every request.
// On a Unix socket, whoever can connect counts as that user.
func (n *Node) Handler() http.Handler { return n.handler }

// ProtectHandler returns next behind the access checks of Handler. GET and HEAD need a read
// token, and all other methods an admin token. If the node requires no token, every user of the
// machine reaches next, as for keys: set APITokens.Required if next needs more protection.
func (n *Node) ProtectHandler(next http.Handler) http.Handler {
	return n.auth.Wrap(httpapi.ScopeByMethod, next)
}

// SetAPITokens replaces Credentials.API. Tokens that are not in tokens are rejected from now
// on, and so are the sessions that were started with them.
func (n *Node) SetAPITokens(tokens APITokens) error {
	if err := tokens.Validate(); err != nil {
		return fmt.Errorf("API tokens: %w", err)
	}
	n.access.SetTokens(tokens)
	return nil
}

// ReloadCredentials calls Config.Reload and immediately uses the result. On an error the
// old credentials stay in use. Without a Reload it does nothing.
func (n *Node) ReloadCredentials() error {
	if err := n.Err(); err != nil {
		return err
	}
	return n.credentials.Reload()
}

// observe passes evidence of other nodes from gossip to the driver.
func (n *Node) observe(e gossip.Evidence) {
	if e.Kind == gossip.Heartbeat {
		n.core.Health.ObserveHeartbeat(e.At, e.Heartbeat, e.RTT)
	} else {
		n.core.Health.ObserveAlive(e.At, e.NodeID, e.Kind == gossip.Alive)
	}
}
