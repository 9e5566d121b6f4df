package replog

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

var modelSeed = flag.Uint64("seed", 0, "seed of the model test; 0 draws one")

// plug is the power plug of a node's disk. When it is pulled, every flush fails, and the disk
// may have kept the first part of what was being written.
type plug struct {
	pulled atomic.Bool
}

func (p *plug) disk() *disk {
	return faultyDisk(func(logs []*raft.Log, store func([]*raft.Log) error) error {
		if !p.pulled.Load() {
			return store(logs)
		}
		if err := store(logs[:rand.IntN(len(logs)+1)]); err != nil {
			return err
		}
		return errFlush
	})
}

// acked is an acknowledged write as its writer saw it.
type acked struct {
	Ack
	key, value string
}

// model runs three nodes under load, takes random steps that the failover protocol
// allows, and records the acknowledged writes.
type model struct {
	*group
	rng     *rand.Rand
	all     []protocol.NodeID
	epoch   protocol.Epoch
	primary protocol.NodeID // of epoch, if it was promoted
	plugs   map[protocol.NodeID]*plug

	mu    sync.Mutex
	live  []*DB
	acks  []acked
	moved signal
}

func (m *model) boot(id protocol.NodeID) {
	p := &plug{}
	m.plugs[id] = p
	m.tune = func(c *Config) {
		c.disk = p.disk()
		c.PeerTimeout = 200 * time.Millisecond
	}
	m.start(id)
	m.publish()
}

func (m *model) publish() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.live = slices.Collect(maps.Values(m.dbs))
}

// crash kills the process or cuts the power.
func (m *model) crash(id protocol.NodeID) {
	if m.rng.IntN(2) == 0 { // kill -9: all that was written is there
		m.stop(id)
		m.publish()
		return
	}
	m.plugs[id].pulled.Store(true)
	db := m.dbs[id]
	// A primary under load writes once more, after the power is off.
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	_, _ = db.Put(ctx, "void", make([]byte, 500))
	cancel()
	m.stop(id)
	m.publish()
}

// elect fences the given nodes, which must be a quorum, and promotes the one with the
// highest position. Unless whole is set, it may stop halfway.
func (m *model) elect(voters []protocol.NodeID, whole bool) {
	m.epoch++
	m.primary = protocol.NoNode
	m.fence(m.epoch, voters...)
	best := voters[0]
	for _, id := range voters[1:] {
		if m.position(id).Compare(m.position(best)) > 0 {
			best = id
		}
	}
	if !whole {
		switch m.rng.IntN(6) {
		case 0: // no winner
			return
		case 1: // in the history, but never promoted
			m.fork(m.epoch, best)
			return
		case 2: // promoted, and killed before any node follows
			m.promote(m.epoch, best)
			m.crash(best)
			return
		}
	}
	m.promote(m.epoch, best)
	m.primary = best
}

func (m *model) step() {
	live := slices.Sorted(maps.Keys(m.dbs))
	m.rng.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] })
	switch m.rng.IntN(12) {
	case 0, 1, 2:
		if quorum := m.voters/2 + 1; len(live) >= quorum {
			m.elect(live[:quorum+m.rng.IntN(len(live)-quorum+1)], false)
			if m.rng.IntN(3) > 0 {
				m.followSome(live)
			}
		}
	case 3:
		if len(live) > 0 {
			m.crash(live[0])
		}
	case 4, 5:
		for _, id := range m.all {
			if m.dbs[id] == nil {
				m.boot(id)
				break
			}
		}
	case 6:
		m.net.setCut(m.all[m.rng.IntN(3)], m.all[m.rng.IntN(3)], true)
	case 7:
		for _, a := range m.all {
			for _, b := range m.all {
				m.net.setCut(a, b, false)
			}
		}
	default:
		m.followSome(live)
	}
}

// followSome makes some or all of the nodes follow the primary.
func (m *model) followSome(ids []protocol.NodeID) {
	for _, id := range ids {
		if m.primary == protocol.NoNode || m.rng.IntN(4) == 0 {
			return
		}
		if id != m.primary && m.dbs[id] != nil {
			m.follow(m.epoch, m.primary, id)
		}
	}
}

// load writes to random nodes until stop, each value once.
func (m *model) load(writer int, seed uint64, stop <-chan struct{}) {
	rng := rand.New(rand.NewPCG(seed, uint64(writer)))
	pace := time.NewTicker(time.Millisecond)
	defer pace.Stop()
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		m.mu.Lock()
		var db *DB
		if len(m.live) > 0 {
			db = m.live[rng.IntN(len(m.live))]
		}
		m.mu.Unlock()
		if db == nil {
			continue
		}
		key, value := fmt.Sprintf("k%d", rng.IntN(20)), fmt.Sprintf("w%d.%d", writer, i)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		a, err := db.Put(ctx, key, []byte(value))
		cancel()
		if errors.Is(err, ErrNotPrimary) {
			<-pace.C // only to save processor time
		}
		if err == nil {
			m.mu.Lock()
			m.acks = append(m.acks, acked{a, key, value})
			m.mu.Unlock()
			m.moved.broadcast()
		}
	}
}

// pause gives the writers time for a few acknowledgements.
func (m *model) pause() {
	deadline := time.After(time.Duration(m.rng.IntN(30)) * time.Millisecond)
	for range 5 {
		select {
		case <-m.moved.wait():
		case <-deadline:
			return
		}
	}
}

// check compares the acknowledged writes with the log of db.
func (m *model) check(db *DB) {
	m.t.Helper()
	log := map[protocol.LSN]Record{}
	for _, r := range readAll(m.t, db.wal) {
		log[r.lsn] = r
	}
	for _, a := range m.acks {
		if r := log[a.LSN]; !sameRecords([]Record{r}, []Record{putRecord(a.Epoch, a.LSN, a.key, a.value)}) {
			m.t.Errorf("acknowledged: %+v; in the log: epoch %d %s", a, r.epoch, r.change)
		}
	}
}

// Whatever the order of the faults, the last primary has every acknowledged write.
//
//test:long
func TestModel(t *testing.T) {
	seed := *modelSeed
	rounds := 6
	if seed != 0 {
		rounds = 1
	} else {
		seed = rand.Uint64()
	}
	if testing.Short() {
		rounds = min(rounds, 3)
	}
	for i := range rounds {
		runModel(t, seed+uint64(i))
		if t.Failed() {
			t.Fatalf("seed %d", seed+uint64(i))
		}
	}
}

func runModel(t *testing.T, seed uint64) {
	m := &model{
		group: newGroup(t, 3), rng: rand.New(rand.NewPCG(seed, 0)),
		all: []protocol.NodeID{1, 2, 3}, plugs: map[protocol.NodeID]*plug{},
	}
	for _, id := range m.all {
		m.boot(id)
	}
	m.elect(m.all, true)
	for _, id := range m.all {
		if id != m.primary {
			m.follow(m.epoch, m.primary, id)
		}
	}
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() { m.load(w, seed, stop) })
	}
	for range 60 {
		m.step()
		m.pause()
		if t.Failed() {
			break
		}
	}
	close(stop)
	writers.Wait()
	for _, id := range m.all {
		for _, other := range m.all {
			m.net.setCut(id, other, false)
		}
		if m.dbs[id] == nil {
			m.boot(id)
		}
	}
	m.elect(m.all, true)
	for _, id := range m.all {
		if id != m.primary {
			m.follow(m.epoch, m.primary, id)
		}
	}
	m.put(m.primary, "last", "word")
	m.level(m.primary, 1, 2, 3)
	for _, id := range m.all {
		m.check(m.dbs[id])
	}
	t.Logf("seed %d: %d epochs, %d acknowledged, log at %v", seed, m.epoch, len(m.acks), m.position(m.primary))
	m.stop(1, 2, 3)
}
