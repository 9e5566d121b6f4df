// Package hosts resolves host names for a node, whose name server may be late, stale or down.
package hosts

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// lookupPatience is how long a connection waits for the name server if an earlier address is known. It is
	// half of the shortest health check timeout.
	lookupPatience = 10 * time.Millisecond
	// maxNames bounds the names that a Book remembers.
	maxNames = 1024
)

// Lookup resolves a host name. It returns at least one address, or an error.
type Lookup func(ctx context.Context, name string) ([]netip.Addr, error)

// System is the Lookup of the operating system. It returns IPv4 addresses first, as net.Listen prefers them.
func System(ctx context.Context, name string) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, pace.Patience)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return ips, err
}

// split returns the parts of host:port, and whether the host is a name.
func split(addr string) (name, port string, isName bool) {
	name, port, err := net.SplitHostPort(addr)
	if err != nil || name == "" {
		return "", "", false
	}
	_, err = netip.ParseAddr(name)
	return name, port, err != nil
}

// Book resolves names anew for every connection, and falls back on their last known addresses. It is safe for
// concurrent use.
type Book struct {
	lookup Lookup
	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu    sync.Mutex
	names map[string]*record
}

type record struct {
	answer  []netip.Addr  // the last one of the name server
	err     error         // of the last resolution
	seen    netip.Addr    // see Learn
	pending chan struct{} // closed when the resolution in progress ends; nil: there is none
}

// NewBook returns an empty Book. The caller closes it.
func NewBook(lookup Lookup) *Book {
	b := &Book{lookup: lookup, names: map[string]*record{}}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// Close ends the resolutions in progress, and waits for them.
func (b *Book) Close() {
	b.mu.Lock()
	b.cancel()
	b.mu.Unlock()
	b.tasks.Wait()
}

// record returns the record of a name. The caller holds mu.
func (b *Book) record(name string) *record {
	r := b.names[name]
	if r == nil {
		if r = new(record); len(b.names) < maxNames {
			b.names[name] = r
		}
	}
	return r
}

// Learn records that the node with the address host:port runs at endpoint, IP:port.
func (b *Book) Learn(addr, endpoint string) {
	name, _, isName := split(addr)
	if at, err := netip.ParseAddrPort(endpoint); isName && err == nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.record(name).seen = at.Addr().Unmap()
	}
}

// Endpoints returns where to connect for host:port: the latest answer of the name server, then the address
// from Learn. An answer that comes too late serves the next call.
func (b *Book) Endpoints(ctx context.Context, addr string) ([]string, error) {
	name, port, isName := split(addr)
	if !isName {
		return []string{addr}, nil
	}
	b.mu.Lock()
	if b.ctx.Err() != nil {
		b.mu.Unlock()
		return nil, net.ErrClosed
	}
	r := b.record(name)
	resolved := b.resolve(name, r)
	var impatient <-chan time.Time
	if len(r.answer) > 0 || r.seen.IsValid() {
		impatient = time.After(lookupPatience)
	}
	b.mu.Unlock()
	select {
	case <-resolved:
	case <-impatient:
	case <-ctx.Done():
		return nil, &net.DNSError{Name: name, Err: "no answer in time", IsTimeout: true, UnwrapErr: ctx.Err()}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var endpoints []string
	for _, ip := range append(slices.Clip(r.answer), r.seen) {
		if at := net.JoinHostPort(ip.String(), port); ip.IsValid() && !slices.Contains(endpoints, at) {
			endpoints = append(endpoints, at)
		}
	}
	if len(endpoints) == 0 {
		return nil, r.err
	}
	return endpoints, nil
}

// resolve starts a resolution unless one is in progress. The caller holds mu.
func (b *Book) resolve(name string, r *record) <-chan struct{} {
	if r.pending == nil {
		r.pending = make(chan struct{})
		b.tasks.Go(func() {
			ips, err := b.lookup(b.ctx, name)
			b.mu.Lock()
			defer b.mu.Unlock()
			if r.err = err; err == nil {
				r.answer = ips
			}
			close(r.pending)
			r.pending = nil
		})
	}
	return r.pending
}
