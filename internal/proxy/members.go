package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// membersPoll is the time between two requests for the members. A new epoch causes one at once.
	membersPoll = 2 * time.Second
	// unheardPolls is how many of them find no stream to the primary's node before the proxy warns.
	unheardPolls = 2
)

// peer is one address of an API that the proxy follows.
type peer struct {
	Node
	url  *url.URL           // nil for one of Config.Nodes
	stop context.CancelFunc // ends its streams

	id      atomic.Uint64 // of the node that has answered last
	shared  atomic.Bool   // several nodes have answered, as behind a load balancer
	failing atomic.Bool
	trip    atomic.Int64 // see reads.measure
}

// newPeer returns the peer for an address. It connects to nothing yet.
func newPeer(keys *keyring, address string) (*peer, error) {
	u, err := api.ParseAddress(address)
	if err != nil {
		return nil, err
	}
	node := &remote{address: address, keys: keys}
	if _, _, err := node.connect(); err != nil {
		return nil, err
	}
	return &peer{Node: node, url: u}, nil
}

// answered records which node has answered.
func (p *peer) answered(id protocol.NodeID) {
	if before := p.id.Swap(uint64(id)); before != 0 && before != uint64(id) {
		p.shared.Store(true)
	}
}

// is reports whether the address leads to one node only, and to this one.
func (p *peer) is(id protocol.NodeID) bool { return p.id.Load() == uint64(id) && !p.shared.Load() }

// members keeps a stream to each node of the cluster: at the addresses that the proxy was given, and otherwise at those
// that the nodes announce. One goroutine owns it.
type members struct {
	feed  *feed
	keys  *keyring
	given []*peer

	announced map[protocol.NodeID]string // URLs
	found     map[protocol.NodeID]*peer  // at those URLs
	refused   map[protocol.NodeID]string // the last address that was logged as unusable

	file       string                     // see Config.MembersFile
	remembered map[protocol.NodeID]string // from that file, and not followed yet
	saved      map[protocol.NodeID]string // what it has
	unsaved    bool                       // the last write has failed
}

func newMembers(f *feed, keys *keyring, cfg Config) (*members, error) {
	m := &members{feed: f, keys: keys, announced: map[protocol.NodeID]string{}, found: map[protocol.NodeID]*peer{},
		refused: map[protocol.NodeID]string{}, file: cfg.MembersFile}
	for _, node := range cfg.Nodes {
		m.given = append(m.given, &peer{Node: node})
	}
	for _, address := range cfg.API.Addresses {
		p, err := newPeer(keys, address)
		if err != nil {
			return nil, err
		}
		m.given = append(m.given, p)
	}
	if len(m.given) == 0 {
		return nil, errors.New("the proxy needs the API of at least one node")
	}
	m.load()
	return m, nil
}

// run follows the nodes until ctx ends.
func (m *members) run(ctx context.Context) {
	defer m.feed.workers.Wait()
	for _, p := range m.given {
		m.feed.start(ctx, p)
	}
	tick := time.NewTicker(membersPoll)
	defer tick.Stop()
	var warned protocol.Epoch
	for v, unheard := m.feed.view.Load(), 0; ; {
		m.ask(ctx, v)
		m.connect(ctx)
		m.save()
		select {
		case <-tick.C:
			unheard++
			m.recall(m.feed.view.Load())
		case <-v.reign.Done():
			unheard = 0
		case <-ctx.Done():
			return
		}
		v = m.feed.view.Load()
		if informant, primary := m.feed.informant(); informant == nil || primary || v.phase != api.PhaseServing {
			unheard = 0
		} else if unheard >= unheardPolls && v.epoch > warned {
			warned = v.epoch
			m.feed.log.Warn("the proxy cannot reach the API of the primary's node, so its handovers come unannounced and "+
				"end busy sessions: open that API to this machine, or add its address to --api", "node", v.primary.String())
		}
	}
}

// ask learns the members from the node that knows them best. Only the primary's node can take one off the list,
// because a new node, or one that is cut off, does not know them all.
func (m *members) ask(ctx context.Context, v *view) {
	p, primary := m.feed.informant()
	if p == nil {
		return
	}
	node, lists := p.Node.(*remote)
	if !lists {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.reign, cancel)() // the node may be frozen
	nodes, err := call(node, func(c *api.Client) ([]api.NodeInfo, error) { return c.Nodes(ctx) })
	if err != nil { // its stream fails too, and logs that
		return
	}
	nodes = slices.DeleteFunc(nodes, func(n api.NodeInfo) bool { return !n.Voter && n.DatabaseAddress == "" })
	if primary && !p.shared.Load() {
		m.remembered = nil
		maps.DeleteFunc(m.announced, func(id protocol.NodeID, _ string) bool {
			return !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == id })
		})
	}
	// Through a tunnel, a node is on loopback too, but rarely at its own port.
	local := slices.ContainsFunc(nodes, func(n api.NodeInfo) bool {
		u, err := announcedURL(n.APIAddress)
		return err == nil && p.is(n.NodeID) && u.Port() == p.url.Port() && api.Loopback(u.Hostname()) &&
			api.Loopback(p.url.Hostname())
	})
	for _, n := range nodes {
		if n.APIAddress == "" {
			continue
		}
		u, err := announcedURL(n.APIAddress)
		if err == nil {
			err = m.mayFollow(u, p.url, local)
		}
		if err == nil {
			m.announced[n.NodeID] = u.String()
		} else if !m.reaches(n.NodeID, "") && m.refused[n.NodeID] != n.APIAddress {
			m.refused[n.NodeID] = n.APIAddress
			m.feed.log.Warn("the proxy does not use the address that a node announces for its API: change the api_addr of "+
				"that node, or add an address for it to --api", "node", n.NodeID.String(), "address", n.APIAddress, "reason", err)
		}
	}
}

// announcedURL reads api.NodeInfo.APIAddress, which has a scheme only with TLS.
func announcedURL(address string) (*url.URL, error) {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	return api.ParseAddress(address)
}

// mayFollow rejects an address that is less safe than the one at which it was learned. Whoever answers there gets the
// token, and can name the server that gets the passwords of clients. local says that the informant is on this machine.
func (m *members) mayFollow(u, informant *url.URL, local bool) error {
	switch loopback := api.Loopback(u.Hostname()); {
	case loopback && !local:
		return errors.New("it is on the loopback of another machine")
	case u.Scheme != "https" && informant.Scheme == "https":
		return fmt.Errorf("it has no TLS, unlike %s", informant)
	case u.Scheme != "https" && !loopback && (m.keys.Load().api.Token.Len() > 0 || api.Loopback(informant.Hostname())):
		return errors.New("it has no TLS")
	}
	return nil
}

// reaches reports whether a given address leads to a node, or is equal to its URL.
func (m *members) reaches(id protocol.NodeID, address string) bool {
	return slices.ContainsFunc(m.given, func(p *peer) bool {
		return p.is(id) && !p.failing.Load() || p.url != nil && p.url.String() == address
	})
}

// connect follows the members that no given address leads to, and no others.
func (m *members) connect(ctx context.Context) {
	for id, p := range m.found {
		if address := m.announced[id]; address != p.url.String() || m.reaches(id, address) {
			p.stop()
			delete(m.found, id)
		}
	}
	for id, address := range m.announced {
		if m.found[id] != nil || m.reaches(id, address) {
			continue
		}
		if p, err := newPeer(m.keys, address); err == nil { // mayFollow has rejected what it would
			m.feed.log.Info("following a member", "node", id.String(), "api", address)
			m.found[id] = p
			m.feed.start(ctx, p)
		}
	}
}
