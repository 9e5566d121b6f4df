package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// startPatience is how long a starting node waits for the name server. It outlasts the 30 s for which
// Kubernetes caches an answer, and ends before systemd's 90 s for a start.
const startPatience = 75 * time.Second

// ErrUnreachable is in the error about a name of this node whose address no other machine can use.
var ErrUnreachable = errors.New("which other machines cannot reach")

// Own has the addresses of a node, each as host:port.
type Own struct {
	Bind, Advertise string
	Peers           []string // may include this node
}

// Outlast calls try until that succeeds, or reports that no other answer of the name server would help.
func Outlast(ctx context.Context, what string, log hclog.Logger, try func() (mayPass bool, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	for logged := false; ; logged = true {
		mayPass, err := try()
		if err == nil || !mayPass {
			return err
		}
		if !logged {
			log.Warn("waiting for "+what, "limit", startPatience, "error", err)
		}
		select {
		case <-time.After(pace.PatienceBrief):
		case <-ctx.Done():
			return fmt.Errorf("gave up waiting for %s: %w", what, err)
		}
	}
}

// Await waits until Check passes, and returns its result.
func (lookup Lookup) Await(ctx context.Context, own Own, log hclog.Logger) (bind string, err error) {
	err = Outlast(ctx, "the host name of this node", log, func() (_ bool, err error) {
		bind, err = lookup.Check(ctx, own)
		return true, err
	})
	return bind, err
}

// Check fails unless the host of Bind resolves to an address of this machine, and that of Advertise to any address. It
// returns Bind with that address, because the next answer of the name server may be a stale one again.
func (lookup Lookup) Check(ctx context.Context, own Own) (bind string, _ error) {
	bound, port, pins := split(own.Bind)
	advertised, _, isName := split(own.Advertise)
	if isName && advertised != bound {
		if _, err := lookup.usable(ctx, advertised, nil); err != nil {
			return "", err
		}
	}
	if !pins {
		return own.Bind, nil
	}
	if advertised != bound { // a tunnel may lead to loopback
		own.Peers = nil
	}
	ips, err := lookup.usable(ctx, bound, own.Peers)
	if err != nil {
		return "", err
	}
	for _, ip := range ips {
		l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0)))
		if err == nil {
			err = l.Close()
		}
		if !errors.Is(err, syscall.EADDRNOTAVAIL) && !errors.Is(err, syscall.EAFNOSUPPORT) {
			return net.JoinHostPort(ip.String(), port), nil // opening the port reports any other error better
		}
	}
	return "", fmt.Errorf("%s is %s, which is not an address of this machine: correct node_id or the DNS record, "+
		"or set bind_addr", bound, ips[0])
}

// usable returns the addresses of a name of this node at which its peers could reach it.
func (lookup Lookup) usable(ctx context.Context, name string, peers []string) ([]netip.Addr, error) {
	all, err := lookup(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("%w: correct the name or its DNS record, or use an IP address", err)
	}
	ips := slices.DeleteFunc(slices.Clone(all), NeedsZone)
	if len(ips) == 0 {
		return nil, fmt.Errorf("%s is the link-local address %s, %w: give the name another address", name, all[0],
			ErrUnreachable)
	}
	if !ips[0].IsLoopback() || isLocalhost(name) {
		return ips, nil
	}
	peer, remote := lookup.Remote(ctx, peers)
	if !remote {
		return ips, nil
	}
	if outward := slices.DeleteFunc(slices.Clone(ips), netip.Addr.IsLoopback); len(outward) > 0 {
		return outward, nil
	}
	return nil, fmt.Errorf("%s is the loopback address %s, %w, and another node is at %s: correct that line of "+
		"/etc/hosts, or set bind_addr to the address of this machine", name, ips[0], ErrUnreachable, peer.Addr())
}
