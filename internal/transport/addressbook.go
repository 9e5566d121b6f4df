package transport

import (
	"maps"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/protocol"
)

// AddressBook finds the HA addresses of nodes. It is safe for concurrent use.
type AddressBook struct {
	configured []string // by ID, from 1

	mu       sync.Mutex
	all      map[protocol.NodeID]string // learned from other sources
	borrowed map[protocol.NodeID][]string
	gossip   func(protocol.NodeID) (string, bool) // what gossip has heard; nil before it runs
}

// NewAddressBook returns a book that knows the addresses of the settings.
func NewAddressBook(configured []string) *AddressBook {
	return &AddressBook{configured: configured, all: map[protocol.NodeID]string{},
		borrowed: map[protocol.NodeID][]string{}}
}

// Learn adds addresses, and replaces those that were learned for the same nodes.
func (b *AddressBook) Learn(more map[protocol.NodeID]string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.Copy(b.all, more)
}

// Borrow lets Lookup find an address until forget is called. Learned does not list its node.
func (b *AddressBook) Borrow(id protocol.NodeID, address string) (forget func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.borrowed[id] = append(b.borrowed[id], address)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		i := slices.Index(b.borrowed[id], address)
		b.borrowed[id] = slices.Delete(b.borrowed[id], i, i+1)
	}
}

// Ask makes Lookup prefer what gossip has heard.
func (b *AddressBook) Ask(gossip func(protocol.NodeID) (string, bool)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gossip = gossip
}

// Lookup returns the HA addresses of a node: the one that gossip knows, which is newer if the
// node has moved, the configured one, and the last one that was learned otherwise.
func (b *AddressBook) Lookup(id protocol.NodeID) (addrs []string) {
	b.mu.Lock()
	learned, borrowed, gossip := b.all[id], slices.Clone(b.borrowed[id]), b.gossip
	b.mu.Unlock()
	if gossip != nil {
		if addr, ok := gossip(id); ok {
			addrs = append(addrs, addr)
		}
	}
	if id >= 1 && uint64(id) <= uint64(len(b.configured)) && !slices.Contains(addrs, b.configured[id-1]) {
		addrs = append(addrs, b.configured[id-1])
	}
	if learned != "" && !slices.Contains(addrs, learned) {
		addrs = append(addrs, learned)
	}
	return append(addrs, borrowed...)
}

// Learned returns the nodes that Learn has got.
func (b *AddressBook) Learned() []protocol.NodeID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.all))
}
