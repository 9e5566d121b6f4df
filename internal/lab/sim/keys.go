package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
)

const (
	// keyClients is how many clients write keys of the replicated state at each node while it leads.
	// With several, a leader that is cut off has several entries that no other node has.
	keyClients = 3
	// keySlots is how many keys each of them writes in turn.
	keySlots = 16
	// keyPace is how long a client pauses between two writes, and keyPatience how long it waits.
	keyPace, keyPatience = 40 * time.Millisecond, 150 * time.Millisecond
)

// keys has the last value of each key of the replicated state that was acknowledged. Each key has one
// writer, whose values increase.
type keys struct {
	mu    sync.Mutex
	acked map[string]uint64
}

// writeKeys writes keys of the replicated state through a node while it leads.
func (c *cluster) writeKeys(m *host, client int, done chan struct{}) {
	tick := time.NewTicker(keyPace)
	defer tick.Stop()
	for i := uint64(1); ; i++ {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		p := c.running(m.id)
		if p == nil || p.paused() {
			continue
		}
		if leader, _ := p.Consensus.Leader(); leader != p.id {
			continue
		}
		key := fmt.Sprintf("%d/%d/%d", m.id, client, i%keySlots)
		ctx, cancel := context.WithTimeout(context.Background(), c.patience(keyPatience))
		_, err := p.Propose(ctx, command.KvWrite{Key: []byte(key), Value: binary.BigEndian.AppendUint64(nil, i)})
		cancel()
		if err == nil && !p.isDead() { // a crash ends the syncs that a commit waits for
			c.keys.mu.Lock()
			c.keys.acked[key] = i
			c.keys.mu.Unlock()
		}
	}
}

// checkKeys checks that every node has all keys that were acknowledged, when all faults are over.
func (c *cluster) checkKeys() {
	c.keys.mu.Lock()
	acked := maps.Clone(c.keys.acked) // virtual time stands still while a client waits for the mutex
	c.keys.mu.Unlock()
	for _, p := range c.all() {
		if !p.m.member.Load() {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), settled)
		_, err := p.Read(ctx, fsm.Linearizable, func(s *fsm.State) {
			for key, want := range acked {
				entry, _ := s.KVGet([]byte(key))
				if len(entry.Value) != 8 || binary.BigEndian.Uint64(entry.Value) < want {
					c.ledger.violated("state", "node %d has %x under the key %s, and %d was acknowledged", p.id, entry.Value,
						key, want)
					return
				}
			}
		})
		cancel()
		if err != nil {
			c.ledger.violated("state", "node %d does not answer a read after all faults: %v", p.id, err)
		}
	}
}
