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

	mu     sync.Mutex
	all    map[protocol.NodeID]string           // learned from other sources
	gossip func(protocol.NodeID) (string, bool) // what gossip has heard; nil before it runs
}

// NewAddressBook returns a book that knows the addresses of the settings.
func NewAddressBook(configured []string) *AddressBook {
	return &AddressBook{configured: configured, all: map[protocol.NodeID]string{}}
}

// Learn adds addresses, and replaces those that were learned for the same nodes.
func (b *AddressBook) Learn(more map[protocol.NodeID]string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.Copy(b.all, more)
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
	learned, gossip := b.all[id], b.gossip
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
	return addrs
}

// Learned returns the nodes that Learn has got.
func (b *AddressBook) Learned() []protocol.NodeID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.all))
}
