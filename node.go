package ha

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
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
	"github.com/aiondb/aiondb-ha/internal/hosts"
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

// Prepared is a node that has opened its port and its files, and does not take part in the
// cluster yet. Its settings, secret and files have been checked. Call Open or Close once.
type Prepared struct {
	config   Config
	settings core.Settings
	keeper   *credentials.Keeper
	access   *httpapi.Access
	mux      *transport.Mux
	files    *statedir.Files
	nodes    *transport.AddressBook
	meter    *pace.Meter
	timed    bool // the caller has chosen timeouts or a profile

	automatic bool // nor an interval
}

// Format prints only the node's ID. Without it, fmt would read fields that the open port changes.
func (p Prepared) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "prepared node %d", p.config.NodeID) }

// Prepare checks cfg, opens the HA port, checks that the running nodes have the same secret,
// and opens the state directory, in this order. If one of the checks fails, nothing on disk
// has changed.
//
// Call Prepare and Prepared.Open instead of Open if the database must not touch its own
// files before these checks.
func Prepare(ctx context.Context, cfg Config) (*Prepared, error) {
	if err := errors.Join(cfg.Validate(), cfg.guardShortForms()); err != nil {
		return nil, fmt.Errorf("settings: %w", err)
	}
	cfg.warnOfDifferences()
	cfg = cfg.folded()
	p := &Prepared{config: cfg.withDefaults(),
		timed: cfg.HealthCheckTimeout != 0 || cfg.ElectionTimeout != 0 || cfg.Profile != ""}
	p.nodes, p.meter = transport.NewAddressBook(p.config.Nodes), new(pace.Meter)
	p.automatic = !p.timed && cfg.HealthCheckInterval == 0
	p.settings = core.Settings{
		CheckInterval:   p.config.HealthCheckInterval,
		CheckTimeout:    p.config.HealthCheckTimeout,
		ElectionTimeout: p.config.ElectionTimeout,
		GossipInterval:  gossip.DefaultInterval,
		Nodes:           max(len(p.config.Nodes), len(p.config.Join)+1),
	}
	set := credentials.Set(cfg.Credentials)
	p.config.Credentials = Credentials{} // the secrets are not needed after this function
	id, err := set.Identity(cfg.NodeID)
	if err != nil {
		return nil, err
	}
	own := hosts.Own{Bind: p.config.BindAddr, Advertise: p.config.AdvertiseAddr, Peers: p.config.peers()}
	bind, err := hosts.Lookup(hosts.System).Await(ctx, own, p.config.Logger)
	if err != nil {
		return nil, err
	}
	if p.mux, err = transport.Listen(bind, id, p.config.Logger.Named("transport")); err != nil {
		return nil, err
	}
	p.mux.Meter = p.meter
	p.access = httpapi.NewAccess(set.Secrets(), set.API)
	keeperConfig := credentials.Config{Node: cfg.NodeID, Port: p.mux, Access: p.access, Logger: p.config.Logger}
	if cfg.Reload != nil {
		keeperConfig.Reload = func() (credentials.Set, error) {
			c, err := cfg.Reload()
			return credentials.Set(c), err
		}
	}
	if p.keeper, err = credentials.NewKeeper(keeperConfig, set); err == nil {
		err = hosts.Outlast(ctx, "the host names of the other nodes", p.config.Logger,
			func() (bool, error) { return p.checkSecret(ctx) })
	}
	if err == nil {
		err = p.checkTwin(ctx)
	}
	if err == nil {
		p.files, err = statedir.Open(ctx, statedir.Config{
			Dir:       p.config.StateDir(),
			FloorPath: p.config.FencingTokenPath,
			LeasePath: p.config.LeaseFile,
			Lease:     fencing.LeaseFor(p.config.HealthCheckTimeout),
			KeyID:     id.KeyIDs()[0],
			Logger:    p.config.Logger,
		})
		p.tellPeers(ctx, err)
	}
	if err != nil {
		return nil, errors.Join(err, p.mux.Close())
	}
	return p, nil
}

// tellPeers lets the status of the other nodes say why this one cannot use its state directory. err may be nil.
func (p *Prepared) tellPeers(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	addrs := p.config.peers()
	if members := statedir.LastMembers(p.config.StateDir()); !core.Relocated(p.config.Nodes, members) {
		for id, addr := range members {
			if id != p.config.NodeID && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	transport.SendNotice(ctx, p.mux, addrs, statedir.NoticeOf(p.config.NodeID, err))
}

// checkSecret fails if all running nodes have a different secret. If one of them has the
// same secret, the others are wrong.
//
// A stale name can lead to this node, or to one of another cluster, because machines swap their addresses. mayPass
// reports that this could be the cause. A node that has run before has shown that it is listed once, so it goes on.
func (p *Prepared) checkSecret(ctx context.Context) (mayPass bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 2*pace.Near.Answer()) // most of the cluster may be down
	defer cancel()
	found := transport.CheckPeers(ctx, p.mux, p.config.peers())
	_, missing := os.Stat(p.config.StateDir())
	named := func(addrs []string) bool {
		return !slices.ContainsFunc(addrs, func(addr string) bool { return !hosts.MayChange(addr) })
	}
	if len(found.Self) > 0 && named(found.Self) && missing == nil {
		p.config.Logger.Warn("the names of other nodes lead to this one: if that lasts, correct their DNS records",
			"names", strings.Join(found.Self, ", "))
	} else if len(found.Self) > 0 {
		return named(found.Self), fmt.Errorf("this node, %s, also answers at %s: list it once, with the address that "+
			"other nodes use", p.config.NodeID, strings.Join(found.Self, ", "))
	}
	for addr, id := range found.Nodes {
		if id != protocol.NoNode && !slices.Contains(found.Self, addr) { // it may be starting
			p.nodes.Learn(map[protocol.NodeID]string{id: addr})
		}
		if id != protocol.NoNode && id != p.config.NodeID {
			p.meter.Guess(id, found.RoundTrips[addr])
		}
	}
	if len(found.Rejected) == 0 {
		return false, nil
	}
	mayPass = named(found.Rejected) && missing == nil
	for _, addr := range found.Rejected {
		if err := found.Errors[addr]; errors.Is(err, transport.ErrCertificate) && len(found.Accepted) == 0 {
			return mayPass, fmt.Errorf("certificates: %w", err)
		}
	}
	who := strings.Join(found.Rejected, ", ")
	if len(found.Accepted) > 0 {
		p.config.Logger.Warn("running nodes have a different cluster secret: set the same one on all nodes", "nodes", who)
		return false, nil
	}
	return mayPass, fmt.Errorf("%w on %s: set the same cluster secret (auth token) on all nodes", ErrWrongSecret, who)
}

// checkTwin fails if another node runs with the ID of this one, at the address that the list has for that ID. If this
// node has moved from there, nobody answers.
func (p *Prepared) checkTwin(ctx context.Context) error {
	id, nodes := p.config.NodeID, p.config.Nodes
	if uint64(id) > uint64(len(nodes)) || nodes[id-1] == p.config.AdvertiseAddr {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pace.Trips(p.meter.Trip).To().Answer()/2)
	defer cancel()
	listed := nodes[id-1]
	found := transport.CheckPeers(ctx, p.mux, []string{listed})
	if len(found.Accepted) == 0 || found.Nodes[listed] != id {
		return nil
	}
	return fmt.Errorf("node %s already runs at %s: give this node an ID that no other node has had", id, listed)
}

// DataListener returns a listener for the database's own traffic between nodes on the HA port, and
// on the TCP port of l too unless that is nil. It accepts only nodes of this cluster, encrypts, and
// has the limits of the HA port. Where nodes have certificates, its connections have a method
// PeerNode() protocol.NodeID that returns the peer. Call DataListener at most once. The port is
// closed with the node.
func (p *Prepared) DataListener(l net.Listener) (net.Listener, error) {
	if l == nil {
		return p.mux.Stream(transport.ALPNWAL), nil
	}
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return nil, fmt.Errorf("listener of type %T: want a *net.TCPListener", l)
	}
	stream := p.mux.Stream(transport.ALPNWAL)
	if err := p.mux.ServeAlso(tcp); err != nil {
		return nil, err
	}
	return stream, nil
}

// DialNode connects to the DataListener of another node, at its HA port.
func (p *Prepared) DialNode(ctx context.Context, id protocol.NodeID) (net.Conn, error) {
	addrs := p.nodes.Lookup(id)
	if len(addrs) == 0 {
		return nil, fmt.Errorf("the address of node %s is not known yet", id)
	}
	return p.mux.DialNode(ctx, id, addrs, transport.ALPNWAL)
}

// DialData connects to the DataListener of another node at the address of its own port.
func (p *Prepared) DialData(ctx context.Context, addr string) (net.Conn, error) {
	return p.mux.Dial(ctx, addr, transport.ALPNWAL)
}

// TLSListener returns a listener for the HTTP API that speaks TLS 1.3 on l. The
// certificate comes from two PEM files that are read again when they change. If
// their names are empty the node issues it, for the address of l, the names of
// this machine, and the hosts of the addresses in known; `aiondb-ha token --api-ca`
// writes the CA that clients need to trust. Call it at most once.
func (p *Prepared) TLSListener(l net.Listener, certFile, keyFile string, known ...string) (net.Listener, error) {
	conf, err := p.keeper.ServeAPI(certFile, keyFile, p.hosts(l.Addr(), known))
	if err != nil {
		return nil, err
	}
	return tls.NewListener(l, conf), nil
}

// DatabaseCertificate issues a TLS certificate for a database that listens at addr. It has the authority and the names
// that TLSListener describes. The node renews it, and the returned function returns the current one. Call
// DatabaseCertificate at most once, before Open.
func (p *Prepared) DatabaseCertificate(addr net.Addr, known ...string) (func() *tls.Certificate, error) {
	return p.keeper.ServeDatabase(p.hosts(addr, known))
}

// DatabasePasswords returns a password for each cluster secret that the node accepts now, the one in use first. Equal
// secrets give equal passwords on all nodes. Call it at any time, also after Open.
func (p *Prepared) DatabasePasswords() []Secret { return p.keeper.Passwords() }

// hosts returns the names and addresses for the certificate of a listener.
func (p *Prepared) hosts(listener net.Addr, known []string) []string {
	known = append(known, p.config.AdvertiseAddr)
	if p.config.NodeID <= protocol.NodeID(len(p.config.Nodes)) {
		known = append(known, p.config.Nodes[p.config.NodeID-1])
	}
	return credentials.Hosts(listener, known...)
}

// Close releases the port and the files. Do not call it after Open.
func (p *Prepared) Close() error {
	return errors.Join(p.files.Close(), p.mux.Close())
}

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
