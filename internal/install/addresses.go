package install

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	maxPort = 65535
	// apiOffset is how far the port of the API is above the HA port, as in the settings' default.
	apiOffset = 100
)

// hostName matches a name that DNS or a hosts file can have. Its last label is no number.
var hostName = regexp.MustCompile(`^([\w-]+\.)*[\w-]*[A-Za-z_][\w-]*\.?$`)

// withPort returns HOST or HOST:PORT as HOST:PORT.
func withPort(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"), strconv.Itoa(ha.DefaultPort)
	}
	n, _ := strconv.ParseUint(port, 10, 32) // 0 is rejected next
	ip, notIP := netip.ParseAddr(host)
	switch {
	case n < 1 || n > maxPort || notIP != nil && !hostName.MatchString(host):
		return "", fmt.Errorf("%q is no address: want an IP address or a name, and optionally :PORT", address)
	case ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "" || ip.Is6() && ip.IsLinkLocalUnicast():
		return "", fmt.Errorf("%q does not mean the same machine to all others: name one of its ordinary addresses", address)
	}
	return net.JoinHostPort(host, strconv.FormatUint(n, 10)), nil
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // "" if it is none
	return host
}

func portOf(address string) int {
	_, text, _ := net.SplitHostPort(address)
	port, _ := strconv.Atoi(text) // 0 if it has none
	return port
}

// atPort returns the host of an address with another port.
func atPort(address string, port int) string {
	return net.JoinHostPort(hostOf(address), strconv.Itoa(port))
}

func apiOf(address string) string { return atPort(address, portOf(address)+apiOffset) }

// endpoint is an address with the IP addresses that its host has on this machine.
type endpoint struct {
	address string
	ips     []netip.Addr
}

func resolve(ctx context.Context, address string) (endpoint, error) {
	ips, err := hosts.System(ctx, hostOf(address))
	if err != nil {
		err = fmt.Errorf("the name %s does not resolve (%w): correct it or its DNS record, or use an IP address",
			hostOf(address), err)
	}
	return endpoint{address, ips}, err
}

func (e endpoint) sameHost(other endpoint) bool {
	return slices.ContainsFunc(e.ips, func(ip netip.Addr) bool { return slices.Contains(other.ips, ip) })
}

func (e endpoint) same(other endpoint) bool {
	return e.sameHost(other) && portOf(e.address) == portOf(other.address)
}

func (e endpoint) loopback() bool { return slices.ContainsFunc(e.ips, netip.Addr.IsLoopback) }

// local reports whether the endpoint is on this machine.
func (e endpoint) local() bool {
	own, _ := net.InterfaceAddrs() // without them, the operator has to name the address
	return e.loopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && slices.Contains(e.ips, prefix.Addr())
	})
}

// resolveFounders rejects a list with a name that does not resolve, or with one node twice.
func resolveFounders(ctx context.Context, addresses []string) (all []endpoint, _ error) {
	for _, address := range addresses {
		e, err := resolve(ctx, address)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(all, e.same); i >= 0 {
			return nil, fmt.Errorf("%s and %s are the same node: list each one once", all[i].address, address)
		}
		all = append(all, e)
	}
	for _, e := range all {
		if err := checkLoopback(e, all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// checkLoopback rejects a node on loopback if others are on other machines.
func checkLoopback(e endpoint, others []endpoint) error {
	if !e.loopback() || !slices.ContainsFunc(others, func(o endpoint) bool { return len(o.ips) > 0 && !o.loopback() }) {
		return nil
	}
	if net.ParseIP(hostOf(e.address)) != nil {
		return fmt.Errorf("%s is on loopback, where the other nodes cannot reach it: name another address", e.address)
	}
	return fmt.Errorf("%s is %s on this machine, where the other nodes cannot reach it: give that name its real "+
		"address in /etc/hosts, or use IP addresses", hostOf(e.address), e.ips[0])
}

// findOwn returns the place of this machine in a list, or -1. given is what the operator has named, and may be "".
func findOwn(ctx context.Context, list []endpoint, given string) (int, error) {
	is := endpoint.local
	if given != "" {
		address, err := withPort(given)
		if err != nil {
			return 0, err
		}
		own, err := resolve(ctx, address)
		if err != nil {
			return 0, err
		}
		if is = own.same; hostOf(given) == "" {
			is = own.sameHost
		}
	}
	first := slices.IndexFunc(list, is)
	if more := slices.IndexFunc(list[first+1:], is); more >= 0 {
		return 0, fmt.Errorf("both %s and %s are on this machine: choose one with --address", list[first].address,
			list[first+1+more].address)
	}
	return first, nil
}

// routeTo returns the address that this machine has on the way to a node, with the port of that node. It sends nothing.
func routeTo(ctx context.Context, address string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", address)
	if err != nil {
		return "", fmt.Errorf("find the address of this machine: %w: name it with --address", err)
	}
	defer conn.Close()
	return atPort(conn.LocalAddr().String(), portOf(address)), nil
}

// spell returns an address with the name that one of the known addresses has for its host, if there is one. Nodes
// report IP addresses, which may change.
func spell(ctx context.Context, address string, known []string) string {
	e, _ := resolve(ctx, address) // then it matches none
	for _, name := range known {
		if other, _ := resolve(ctx, name); e.sameHost(other) {
			return atPort(name, portOf(address))
		}
	}
	return address
}

// checkFree fails if a program listens at an address. Other faults are for daemon.Check.
func checkFree(ctx context.Context, what, address, remedy string, udp bool) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", address)
	if err == nil {
		err = l.Close()
	}
	if err == nil && udp {
		var conn net.PacketConn
		if conn, err = lc.ListenPacket(ctx, "udp", address); err == nil {
			err = conn.Close()
		}
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s, the address %s, is in use: stop the program that `sudo ss -lntup` shows there, or %s",
			address, what, remedy)
	}
	return nil
}

// checkOpen fails if this machine cannot connect to a port of another one.
func checkOpen(ctx context.Context, what, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: pace.Far.Work()}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("a node runs, but its %s does not answer (%w): open port %d to this machine", what, err,
			portOf(address))
	}
	return conn, nil
}
