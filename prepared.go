package ha

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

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
