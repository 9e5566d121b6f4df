package hosts

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// NeedsZone reports whether an address means something only together with an interface of one machine. Nodes pass
// their addresses on to each other, so they cannot use such a one.
func NeedsZone(ip netip.Addr) bool {
	return ip.Zone() != "" || ip.Unmap().Is6() && ip.IsLinkLocalUnicast()
}

// MayChange reports whether the name server decides where host:port leads.
func MayChange(addr string) bool {
	name, _, isName := split(addr)
	return isName && !isLocalhost(name)
}

func isLocalhost(name string) bool {
	return strings.EqualFold(strings.TrimSuffix(name, "."), "localhost")
}

// Remote returns the first of some addresses, host:port, that is on another machine.
func (lookup Lookup) Remote(ctx context.Context, addrs []string) (_ netip.AddrPort, found bool) {
	var own []net.Addr
	for _, addr := range addrs {
		host, text, _ := net.SplitHostPort(addr) // a wrong one does not resolve
		port, _ := strconv.ParseUint(text, 10, 16)
		ip, err := netip.ParseAddr(host)
		if err != nil {
			ips, err := lookup(ctx, host)
			if err != nil {
				continue
			}
			ip = ips[0]
		}
		if ip = ip.Unmap(); ip.IsLoopback() {
			continue
		}
		if own == nil {
			own, _ = net.InterfaceAddrs() // without them, every address counts as remote
		}
		if !slices.ContainsFunc(own, func(a net.Addr) bool {
			network, is := a.(*net.IPNet)
			return is && network.IP.Equal(ip.AsSlice())
		}) {
			return netip.AddrPortFrom(ip, uint16(port)), true
		}
	}
	return netip.AddrPort{}, false
}

// Source returns the address that this machine gives to its packets for a peer. It sends none.
func Source(peer netip.AddrPort) (netip.Addr, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(peer))
	if err != nil {
		return netip.Addr{}, err
	}
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), conn.Close()
}
