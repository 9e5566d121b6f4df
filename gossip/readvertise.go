package gossip

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// followOwnName restarts memberlist if the advertised host name no longer resolves to the IP address that
// other nodes probe. That happens when the node starts while its DNS record is stale. memberlist cannot change
// the address of a running member.
func (g *Gossip) followOwnName() {
	ips, err := g.ownEndpoints()
	if err != nil || slices.Contains(ips, g.endpoint) {
		return
	}
	g.logger.Warn("the host name of this node has another IP address now", "was", g.endpoint, "now", ips[0])
	others := g.view.endpoints()
	delete(others, g.endpoint.String())
	if err := g.restartAt(ips[0]); err != nil {
		g.logger.Error("cannot restart gossip with the new address", "error", err)
		return
	}
	g.join(slices.Collect(maps.Keys(others)))
}

// ownEndpoints returns where other nodes reach this one. Debian gives the name of a machine a loopback address in its
// own /etc/hosts. Other machines would probe themselves there, so another address of this machine stands in.
func (g *Gossip) ownEndpoints() ([]netip.AddrPort, error) {
	all, err := g.resolveAddr(g.config.Advertise)
	if err != nil || !all[0].Addr().IsLoopback() || !hosts.MayChange(g.config.Advertise) {
		return all, err
	}
	port := all[0].Port()
	peer, remote := g.config.resolve.Remote(g.ctx, slices.Concat(g.config.Peers, g.more, g.memberAddrs()))
	if g.endpoint.IsValid() && !g.endpoint.Addr().IsLoopback() { // it stays while the name server or the route is down
		all = append(all, g.endpoint)
	}
	if !remote {
		return all, nil
	}
	if bound, _, err := g.config.Transport.FinalAdvertiseAddr("", int(port)); err == nil && !bound.IsUnspecified() {
		if ip, valid := netip.AddrFromSlice(bound); valid {
			return []netip.AddrPort{netip.AddrPortFrom(ip.Unmap(), port)}, nil
		}
	}
	if ip, err := g.config.source(peer); err == nil && !hosts.NeedsZone(ip) {
		return []netip.AddrPort{netip.AddrPortFrom(ip, port)}, nil
	}
	return all, nil
}

func (g *Gossip) restartAt(endpoint netip.AddrPort) error {
	g.announce.Lock()
	defer g.announce.Unlock()
	if g.ctx.Err() != nil {
		return nil
	}
	g.leave()
	g.retired.Store(true)
	g.view.mu.Lock()
	for _, m := range g.view.nodes {
		m.Alive = m.Local // the new list reports those that it finds
	}
	g.view.mu.Unlock()
	return g.startAt(endpoint)
}

// leave ends memberlist, and leaves the transport open. The caller holds announce.
func (g *Gossip) leave() {
	if !g.member {
		return
	}
	g.member = false
	list := g.list.Load()
	if err := list.Leave(pace.PatienceBrief); err != nil {
		g.logger.Debug("left without informing other nodes", "error", err)
	}
	_ = list.Shutdown() // it returns only nil
}

// resolveAddr returns the endpoints of host:port.
func (g *Gossip) resolveAddr(addr string) (endpoints []netip.AddrPort, err error) {
	host, port, err := splitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ips, err := g.config.resolve(g.ctx, host)
	for _, ip := range ips {
		endpoints = append(endpoints, netip.AddrPortFrom(ip, port))
	}
	return endpoints, err
}

// lastEndpoints returns where the nodes with host names were last seen. That needs no name server.
func (v *view) lastEndpoints() (endpoints []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, m := range v.nodes {
		if m.Addr != m.endpoint {
			endpoints = append(endpoints, m.endpoint)
		}
	}
	return endpoints
}
