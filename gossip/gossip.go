package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// DefaultInterval is the time between two probes of this node. Each probe goes
	// to one peer, in turn.
	DefaultInterval = pace.Poll
	// MinInterval is the minimum of Config.Interval.
	MinInterval = 10 * time.Millisecond

	// maxMembers bounds the known nodes.
	maxMembers = 256
)

// Config describes this node's part in gossip. Local, Advertise, Keys, Transport
// and Heartbeat are required.
type Config struct {
	Local     protocol.NodeID
	Advertise string   // HA address at which other nodes reach this one, host:port; a host name is resolved every 5 s
	Peers     []string // HA addresses of all configured nodes, host:port; may include this node's

	Keys      [][]byte             // 16, 24 or 32 bytes each; the first encrypts, all decrypt
	Transport memberlist.Transport // Start takes ownership, and Close shuts it down

	DatabaseAddr string // announced to other nodes
	APIAddr      string // announced to other nodes
	Version      string // of this node's software; announced to other nodes

	Interval time.Duration // between two probes; 0: DefaultInterval

	// RoundTrip returns the recent round trip to the farthest node. Probes wait longer for their answers then. It is
	// called about once a second, and must not block. nil: answers come within half of Interval.
	RoundTrip func() time.Duration

	// Heartbeat returns the current heartbeat of this node. It is called often and
	// must not block. It is not called after Close has returned.
	Heartbeat func() protocol.Heartbeat

	// Report returns what other nodes get as Member.Report, at most MaxReportLen bytes. It is
	// called like Heartbeat. May be nil.
	Report func() []byte

	// Evidence receives all evidence about other nodes, in order for each node.
	// memberlist holds locks during the call, so it must not block and must not
	// call Announce or Close; it may call Members and Lookup. It is not called
	// after Close has returned. May be nil.
	Evidence func(Evidence)

	// Located receives the advertised address and the IP:port of each node that joins. It must not block
	// and must not call the Gossip. May be nil.
	Located func(addr, endpoint string)

	Logger hclog.Logger // may be nil

	resolve hosts.Lookup                             // tests replace it
	source  func(netip.AddrPort) (netip.Addr, error) // likewise
}

// Validate reports everything that is wrong with c.
func (c Config) Validate() error {
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.Local == protocol.NoNode {
		fault("the node ID is 0: node IDs start at 1")
	}
	if _, _, err := splitHostPort(c.Advertise); err != nil {
		fault("advertise address: %w", err)
	}
	for _, p := range c.Peers {
		if _, _, err := splitHostPort(p); err != nil {
			fault("peer: %w", err)
		}
	}
	if len(c.Keys) == 0 {
		fault("no gossip key")
	}
	for i, k := range c.Keys {
		if err := memberlist.ValidateKey(k); err != nil {
			fault("gossip key %d of %d: %w", i+1, len(c.Keys), err)
		}
	}
	if c.Transport == nil {
		fault("no gossip transport")
	}
	if c.Heartbeat == nil {
		fault("no heartbeat function")
	}
	if c.Interval != 0 && c.Interval < MinInterval {
		fault("gossip interval %v: want at least %v", c.Interval, MinInterval)
	}
	if _, err := c.meta().encode(); err != nil {
		fault("%w", err)
	}
	return errors.Join(errs...)
}

func (c Config) meta() meta {
	return meta{addr: c.Advertise, databaseAddr: c.DatabaseAddr, apiAddr: c.APIAddr, version: c.Version}
}

// Kind is the kind of an Evidence.
type Kind uint8

// The kinds of evidence.
const (
	Alive     Kind = 1 // the node joined, came back, or answered without a heartbeat
	Dead      Kind = 2 // the node has not answered for some time, or has announced that it leaves
	Heartbeat Kind = 3 // the node answered, with this heartbeat
)

// String returns "alive", "dead" or "heartbeat".
func (k Kind) String() string {
	switch k {
	case Alive:
		return "alive"
	case Dead:
		return "dead"
	case Heartbeat:
		return "heartbeat"
	}
	return "kind(" + strconv.Itoa(int(k)) + ")"
}

// Evidence is one observation of another node.
type Evidence struct {
	NodeID    protocol.NodeID
	Kind      Kind
	Heartbeat protocol.Heartbeat // of Kind Heartbeat; its NodeID is NodeID
	RTT       time.Duration      // of the answered probe; 0 if there was none
	At        time.Time          // local time of the observation
}

// Gossip is a running member. It is safe for concurrent use.
type Gossip struct {
	config Config
	logger hclog.Logger
	list   atomic.Pointer[memberlist.Memberlist] // set by Start
	more   []string                              // see AddPeer
	wanted atomic.Pointer[[]string]              // see SetMembers
	ring   *memberlist.Keyring
	view   *view
	meta   atomic.Pointer[[]byte] // encoded

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	kick   chan struct{} // wakes keep after a node was lost
	claims chan claim    // node IDs seen at a second address

	callback sync.Mutex
	silent   bool           // no new callbacks of Config are started
	running  sync.WaitGroup // running callbacks of Config

	endpoint netip.AddrPort // what list advertises; after Start, only keep uses it

	reach  atomic.Int64 // the round trip that list allows for, ns; see followDistance
	needed time.Time    // when half of reach was last needed; after Start, only keep uses it

	announce  sync.Mutex
	retired   *atomic.Bool // of the delegate of list; guarded by announce
	member    bool         // list runs; guarded by announce
	closeOnce sync.Once
	closeErr  error
}

// Start is New and Gossip.Start in one.
func Start(config Config) (*Gossip, error) {
	g, err := New(config)
	if err != nil {
		return nil, err
	}
	if err := g.Start(); err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

// New returns a Gossip that has not contacted other nodes yet. The caller closes
// it.
func New(config Config) (*Gossip, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if config.Interval == 0 {
		config.Interval = DefaultInterval
	}
	if config.resolve == nil {
		config.resolve = resolve
	}
	if config.source == nil {
		config.source = hosts.Source
	}
	if config.Logger == nil {
		config.Logger = hclog.NewNullLogger()
	}
	ctx, cancel := context.WithCancel(context.Background())
	g := &Gossip{
		config: config, logger: config.Logger, view: newView(config.Local),
		ctx: ctx, cancel: cancel,
		kick: make(chan struct{}, 1), claims: make(chan claim, maxClaims),
	}
	encoded, err := config.meta().encode()
	if err != nil {
		cancel()
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g.meta.Store(&encoded)
	if g.ring, err = memberlist.NewKeyring(config.Keys, config.Keys[0]); err != nil {
		cancel()
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return g, nil
}

// AddPeer adds an address, host:port, at which a node may answer. It is tried like those in
// Config.Peers while one of them is missing. Call AddPeer before Start.
func (g *Gossip) AddPeer(addr string) { g.more = append(g.more, addr) }

// Start starts gossip and returns immediately; the configured nodes are joined in the
// background. Call it once. After an error the Gossip can only be closed.
func (g *Gossip) Start() error {
	endpoints, err := g.ownEndpoints()
	if err != nil {
		return fmt.Errorf("gossip: advertise address %s: %w", g.config.Advertise, err)
	}
	if err := g.startAt(endpoints[0]); err != nil {
		return err
	}
	g.wg.Go(g.keep)
	g.wg.Go(g.judge)
	if g.config.Report != nil {
		g.wg.Go(g.spreadReports)
	}
	return nil
}

// startAt starts memberlist, which advertises endpoint.
func (g *Gossip) startAt(endpoint netip.AddrPort) error {
	d, reach := &delegate{g: g}, g.distance()
	conf, inward := g.memberlistConfig(endpoint, d, reach), newGate(g.config.Transport)
	conf.Transport = inward
	if wait := pace.Align(min(g.config.Interval, pace.Poll)); g.list.Load() == nil { // a restart must leave no gap
		time.Sleep(wait) // so that the tickers of memberlist meet the other tasks
	}
	list, err := memberlist.Create(conf)
	// memberlist has started its ticker. From now on it takes the interval only for the wait for an answer, and it
	// reads that only when it knows another node.
	conf.ProbeInterval += probeTrips * reach
	inward.open()
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	g.list.Store(list)
	g.reach.Store(int64(reach))
	g.endpoint, g.member, g.retired, g.needed = endpoint, true, &d.retired, time.Now()
	return nil
}

// memberlistConfig returns memberlist's LAN configuration, adapted to our interval and to a round trip.
func (g *Gossip) memberlistConfig(endpoint netip.AddrPort, d *delegate, reach time.Duration) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = g.config.Local.String()
	c.Transport = g.config.Transport
	c.AdvertiseAddr, c.AdvertisePort = endpoint.Addr().String(), int(endpoint.Port())
	c.BindPort = c.AdvertisePort // the default port of memberlist for addresses without one
	c.Keyring = g.ring
	c.EnableCompression = false // it takes time and saves little, because packets are small

	c.ProbeInterval = g.config.Interval
	c.ProbeTimeout = g.config.Interval/2 + answerTrips*reach
	c.GossipInterval = g.config.Interval // probes and their answers carry the news too
	c.PushPullInterval = 10 * pace.PollSlow
	c.TCPTimeout = 2 * pace.Distance(reach).Answer()
	if reach > 0 {
		c.SuspicionMult = 2 // of the longer wait for an answer
	}
	c.GossipToTheDeadTime = pace.PatienceLong
	// A node in trouble probes more slowly, but at most by half, because probes
	// also keep heartbeats recent.
	c.AwarenessMaxMultiplier = 2
	// The ID of a dead node may return at another address immediately.
	c.DeadNodeReclaimTime = time.Nanosecond

	c.Delegate, c.Events, c.Ping, c.Alive, c.Conflict = d, d, d, d, d
	c.LogOutput = nil
	c.Logger = log.New(&bridge{logger: g.logger, ended: g.ctx.Done()}, "", 0)
	return c
}

// Announce publishes new addresses of this node's database and API. It waits at
// most a second until another node has received them; if none has, they
// still learn them later. It fails if the addresses are too long.
func (g *Gossip) Announce(databaseAddr, apiAddr string) error {
	g.announce.Lock()
	defer g.announce.Unlock()
	if g.ctx.Err() != nil {
		return net.ErrClosed
	}
	config := g.config
	config.DatabaseAddr, config.APIAddr = databaseAddr, apiAddr
	encoded, err := config.meta().encode()
	if err != nil {
		return err
	}
	g.meta.Store(&encoded)
	if err := g.list.Load().UpdateNode(pace.Near.Answer()); err != nil {
		g.logger.Debug("no node has received the new addresses yet", "error", err)
	}
	return nil
}

// Close announces that this node leaves, for at most half a second. It shuts the
// transport down and waits for the goroutines of Gossip; those of memberlist end
// within a probe interval. Further calls return the same error.
func (g *Gossip) Close() error {
	g.closeOnce.Do(func() {
		g.callback.Lock()
		g.silent = true
		g.callback.Unlock()
		g.running.Wait()
		g.cancel()
		g.announce.Lock()
		g.leave()
		g.announce.Unlock()
		g.closeErr = shutDown(g.config.Transport)
		g.wg.Wait()
	})
	return g.closeErr
}

// begin reports whether a callback may be called, and if so makes Close wait for
// g.running.Done. Callbacks may be nested: Evidence may call Members.
func (g *Gossip) begin() bool {
	g.callback.Lock()
	defer g.callback.Unlock()
	if g.silent {
		return false
	}
	g.running.Add(1)
	return true
}

// emit passes evidence to Config.Evidence unless the Gossip is closed.
func (g *Gossip) emit(e Evidence) {
	if g.config.Evidence == nil || !g.begin() {
		return
	}
	defer g.running.Done()
	g.config.Evidence(e)
}

// heartbeat returns the heartbeat of this node, false after Close.
func (g *Gossip) heartbeat() (protocol.Heartbeat, bool) {
	if !g.begin() {
		return protocol.Heartbeat{}, false
	}
	defer g.running.Done()
	h := g.config.Heartbeat()
	h.NodeID = g.config.Local
	return h, true
}

// SetKeys replaces the keys. The first is used for encryption from now on; all of
// them and all previous ones are used for decryption. memberlist cannot remove a
// key while it decrypts packets, so the transport must reject packets with an old
// key.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return errors.New("there is no gossip key")
	}
	for i, key := range keys {
		if err := g.ring.AddKey(key); err != nil {
			return fmt.Errorf("gossip key %d of %d: %w", i+1, len(keys), err)
		}
	}
	return g.ring.UseKey(keys[0])
}
