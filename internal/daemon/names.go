package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// ownAddresses returns the HA addresses in valid settings.
func ownAddresses(s settings.Settings) hosts.Own {
	c := s.Node
	own := hosts.Own{Bind: c.BindAddr, Advertise: c.AdvertiseAddr, Peers: slices.Concat(c.Nodes, c.Join)}
	if own.Advertise == "" {
		own.Advertise = c.Nodes[c.NodeID-1]
	}
	return own
}

// pinned returns the settings with bind as the HA address, and with its host for each port that had the same name.
// That must be the advertised name, which certificates have anyway.
func pinned(s settings.Settings, bind string) settings.Settings {
	name := hostOf(s.Node.BindAddr)
	if !hosts.MayChange(s.Node.BindAddr) || name != hostOf(ownAddresses(s).Advertise) {
		return s
	}
	for _, addr := range []*string{&s.Node.BindAddr, &s.APIAddr, &s.DataAddr} {
		if host, port, _ := net.SplitHostPort(*addr); host == name {
			*addr = net.JoinHostPort(hostOf(bind), port)
		}
	}
	return s
}

// unreachablePorts returns a warning for each port for clients that has a name, and that other machines cannot reach.
// The host of the HA port has a check of its own.
func unreachablePorts(ctx context.Context, lookup hosts.Lookup, s settings.Settings) (warnings []error) {
	for _, port := range [][2]string{{"api_addr", s.APIAddr}, {"data_addr", s.DataAddr}} {
		setting, addr := port[0], port[1]
		if !hosts.MayChange(addr) || hostOf(addr) == hostOf(s.Node.BindAddr) {
			continue
		}
		ips, err := lookup(ctx, hostOf(addr))
		if err != nil || !ips[0].IsLoopback() {
			continue
		}
		if _, remote := lookup.Remote(ctx, ownAddresses(s).Peers); remote {
			warnings = append(warnings, fmt.Errorf("%s: %s is the loopback address %s, %w: correct that line of /etc/hosts, "+
				"or use an IP address", setting, hostOf(addr), ips[0], hosts.ErrUnreachable))
		}
	}
	return warnings
}

// unreachableNode returns why other machines would not reach the HA port by its name. A start waits out other errors.
func unreachableNode(ctx context.Context, lookup hosts.Lookup, s settings.Settings) error {
	if _, err := lookup.Check(ctx, ownAddresses(s)); errors.Is(err, hosts.ErrUnreachable) {
		return err
	}
	return nil
}
