package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// startPatience is how long a starting node waits for its own names. It outlasts the 30 s for which
// Kubernetes caches an answer, and ends before systemd's 90 s for a start.
const startPatience = 15 * pace.Patience

// Await waits until the host of bind resolves to an address of this machine, and that of advertise to any
// address. It returns at once for IP addresses and for "".
func (lookup Lookup) Await(ctx context.Context, bind, advertise string, log hclog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	for first := true; ; first = false {
		err := lookup.check(ctx, bind, true)
		if err == nil {
			err = lookup.check(ctx, advertise, false)
		}
		if err == nil {
			return nil
		}
		if first {
			log.Warn("waiting for the host name of this node", "limit", startPatience, "error", err)
		}
		select {
		case <-time.After(pace.PatienceBrief):
		case <-ctx.Done():
			return fmt.Errorf("gave up waiting for the host name of this node: %w", err)
		}
	}
}

func (lookup Lookup) check(ctx context.Context, addr string, local bool) error {
	name, _, isName := split(addr)
	if !isName {
		return nil
	}
	ips, err := lookup(ctx, name)
	if err != nil {
		return fmt.Errorf("%w: correct the name or its DNS record, or use an IP address", err)
	}
	if !local {
		return nil
	}
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(ips[0], 0)))
	switch {
	case err == nil:
		return l.Close()
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is %s, which is not an address of this machine: correct node_id or the DNS record, "+
			"or set bind_addr", name, ips[0])
	}
	return nil // opening the port reports it better
}
