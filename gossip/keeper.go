package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxJoins bounds the addresses that are tried at the same time.
	maxJoins = 16
	// maxResolved bounds the addresses of a host name that are used.
	maxResolved = 4
	// maxClaims bounds the queue of second addresses.
	maxClaims = 16
)

// keep joins the configured nodes until all are alive, and again after one was
// lost.
func (g *Gossip) keep() {
	backoff := pace.Retry.First
	for {
		g.followDistance()
		if !g.whole() {
			g.join(g.absent())
		}
		g.followOwnName()
		pause := backoff
		if g.whole() {
			backoff, pause = pace.Retry.First, pace.Retry.Most
		} else {
			backoff = pace.Retry.After(backoff)
		}
		timer := time.NewTimer(pause)
		select {
		case <-g.ctx.Done():
			timer.Stop()
			return
		case <-g.kick:
			backoff = pace.Retry.First
		case <-timer.C:
		}
		timer.Stop()
	}
}

// SetMembers replaces the addresses, host:port, of the cluster's current members, including this node. While fewer
// nodes are alive, they are tried like those in Config.Peers. SetMembers may be called at any time.
func (g *Gossip) SetMembers(addrs []string) {
	g.wanted.Store(new(slices.Clone(addrs)))
	g.wake()
}

// wake ends the pause of keep.
func (g *Gossip) wake() {
	select {
	case g.kick <- struct{}{}:
	default:
	}
}

// memberAddrs returns the addresses of the last SetMembers.
func (g *Gossip) memberAddrs() []string {
	if addrs := g.wanted.Load(); addrs != nil {
		return *addrs
	}
	return nil
}

// whole reports whether at least as many nodes are alive as are configured, and as the cluster has members.
func (g *Gossip) whole() bool {
	want := 1
	for _, p := range g.config.Peers {
		if p != g.config.Advertise {
			want++
		}
	}
	return g.view.alive() >= max(want, len(g.memberAddrs()))
}

// absent returns the addresses to try, as IP:port: the configured ones, those of AddPeer and SetMembers, the
// second and the last known addresses, without this node and the members that are alive.
func (g *Gossip) absent() []string {
	skip := g.view.endpoints()
	var out []string
	for _, p := range slices.Concat(g.config.Peers, g.more, g.memberAddrs(), g.view.claimed(), g.view.lastEndpoints()) {
		ips, err := g.resolveAddr(p)
		if err != nil {
			g.logger.Debug("cannot resolve the host name of a node", "addr", p, "error", err)
			continue
		}
		for _, ip := range ips {
			addr := ip.String()
			if !skip[addr] {
				skip[addr] = true
				out = append(out, addr)
			}
		}
	}
	return out
}

// join exchanges state with each address, several at a time, because one that does
// not answer takes seconds.
func (g *Gossip) join(addrs []string) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxJoins)
	for _, addr := range addrs {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if g.ctx.Err() != nil {
				return
			}
			if _, err := g.list.Load().Join([]string{addr}); err != nil {
				g.logger.Trace("cannot join a node", "addr", addr, "error", err)
			}
		})
	}
	wg.Wait()
}

// claim is a node ID that appeared at a second address.
type claim struct {
	id             protocol.NodeID
	known, claimed string // IP:port
}

// judge determines for each claim whether a node has moved or two nodes have the
// same ID.
func (g *Gossip) judge() {
	looked := map[protocol.NodeID]time.Time{}
	logged := map[protocol.NodeID]time.Time{}
	for {
		var c claim
		select {
		case <-g.ctx.Done():
			return
		case c = <-g.claims:
		}
		if c.id != g.config.Local {
			g.view.claim(c.id, c.claimed)
		}
		if last, ok := looked[c.id]; ok && time.Since(last) < pace.PollSlow {
			continue
		}
		looked[c.id] = time.Now()
		if last, ok := logged[c.id]; ok && time.Since(last) < pace.Memory {
			continue
		}
		if (c.id == g.config.Local || g.answers(c.id, c.known)) && g.answers(c.id, c.claimed) {
			logged[c.id] = time.Now()
			g.logger.Error("two running nodes have the same ID: stop one of them or give it another ID",
				"node", c.id, "addr", c.known, "other", c.claimed)
		}
	}
}

// answers reports whether a node with the given ID answers at addr.
func (g *Gossip) answers(id protocol.NodeID, addr string) bool {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return false
	}
	_, err = g.list.Load().Ping(id.String(), net.UDPAddrFromAddrPort(at))
	return err == nil
}

func splitHostPort(addr string) (host string, port uint16, err error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("%q: want host:port: %w", addr, err)
	}
	n, err := strconv.ParseUint(p, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("%q: port %q is not a number from 1 to 65535", addr, p)
	}
	if host == "" {
		return "", 0, fmt.Errorf("%q: the host is missing", addr)
	}
	return host, uint16(n), nil
}

// resolve returns at most maxResolved IP addresses of a host, IPv4 first.
func resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pace.PatienceShort)
	defer cancel()
	ips, err := hosts.System(ctx, host)
	return ips[:min(len(ips), maxResolved)], err
}
