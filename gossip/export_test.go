package gossip

import (
	"context"
	"net/netip"
)

// SetResolver replaces the name server.
func (c *Config) SetResolver(lookup func(host string) string) {
	c.resolve = func(_ context.Context, host string) ([]netip.Addr, error) {
		ip, err := netip.ParseAddr(host)
		if err != nil {
			ip, err = netip.ParseAddr(lookup(host))
		}
		return []netip.Addr{ip}, err
	}
}

// SetSource replaces the routing table.
func (c *Config) SetSource(ip string) {
	c.source = func(netip.AddrPort) (netip.Addr, error) { return netip.ParseAddr(ip) }
}
