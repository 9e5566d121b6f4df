package localcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Keys begin with one of these prefixes. The prefixes of shared keys are followed by the
// name of the store.
const (
	oncePrefix   = "once/"  // written once
	againPrefix  = "again/" // written again and again by one client
	sharedPrefix = "shared/"
	dataName     = "data-"
	kvName       = "kv-"
	// onceBlock is how many of these keys share a longer prefix, so that they can be
	// listed with it.
	onceBlock = 100
	// searchPace is the longest pause of a writer that looks for the primary.
	searchPace = 10 * time.Millisecond
)

func onceKey(client, n int) string {
	return fmt.Sprintf("%s%d-%06d.%02d", oncePrefix, client, n/onceBlock, n%onceBlock)
}

func writtenOnce(key string) bool { return strings.HasPrefix(key, oncePrefix) }

// write is a client that writes new keys to the database until ctx ends.
func (l *Load) write(ctx context.Context, id int) {
	at := id
	rest := time.NewTimer(0)
	defer rest.Stop()
	for n := 0; ; n++ {
		select {
		case <-rest.C:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		rest.Reset(time.Duration(l.pace.Load()))
		nodes := *l.nodes.Load()
		if primary := find(nodes, protocol.NodeID(l.primary.Load())); primary >= 0 {
			at = primary
		}
		node := nodes[at%len(nodes)]
		o := Op{Client: id, Kind: OpPut, Key: onceKey(id, n), Value: l.value(id, n)}
		if l.cfg.Keys > 0 {
			o.Key = fmt.Sprintf("%s%d-%d", againPrefix, id, n%l.cfg.Keys)
		}
		l.tried.Add(1)
		o, ok := l.ask(request{node: node, path: databasePath, op: o, patience: max(patience, l.cfg.Timeout)},
			l.cfg.Timeout)
		if ok && o.Outcome == OK {
			continue
		}
		rest.Reset(min(time.Duration(l.pace.Load()), searchPace) - time.Since(began))
		l.primary.CompareAndSwap(uint64(node.ID), 0)
		at = (at + 1) % len(nodes)
	}
}

// find returns the place of a node in a list; -1 if it is not there.
func find(nodes []Node, id protocol.NodeID) int {
	return slices.IndexFunc(nodes, func(n Node) bool { return n.ID == id })
}

// value returns a value that no other request writes.
func (l *Load) value(client, n int) string { return fmt.Sprintf("%s-%d-%07d", l.name, client, n) }

const (
	// sharedClients is how many clients share the keys of each store.
	sharedClients = 3
	// keysAtOnce is the number of keys in use at a time.
	keysAtOnce = 3
	// opsPerKey limits the requests to one key: the time to check them grows faster
	// than their number. The clients then move on to new keys together.
	opsPerKey = 150
	// sharedPace is how long a client pauses between two requests.
	sharedPace = 20 * time.Millisecond
	// sharedWait is how long the client waits for most answers.
	sharedWait = time.Second
	// longPatience is how long it waits for the others. No node is stopped for that long,
	// so the record includes what a node answers after it continues.
	longPatience = 30 * time.Second
	// One request in longShare uses longPatience. One write to /v1/kv in onceShare uses a
	// new key. A client sends requestsPerNode requests to a node before it turns to
	// another.
	longShare       = 8
	onceShare       = 8
	requestsPerNode = 25

	// pollPace is how often a poller asks each node.
	pollPace = 60 * time.Millisecond
	// maxPolls limits the requests of a poller that one node has not answered yet.
	maxPolls = 24
)

// sharedStore is a store whose clients read and write the same keys.
type sharedStore struct {
	path  string
	name  string       // part of the keys
	count atomic.Int64 // of requests by all clients
}

// key picks one of the keys that are in use now.
func (s *sharedStore) key() string {
	generation := int(s.count.Load()) / (opsPerKey * keysAtOnce)
	return fmt.Sprintf("%s%s%d", sharedPrefix, s.name, generation*keysAtOnce+rand.IntN(keysAtOnce))
}

// startShared starts the clients of shared keys, with IDs from id on.
func (l *Load) startShared(ctx context.Context, id int) {
	database := &sharedStore{path: databasePath, name: dataName}
	kv := &sharedStore{path: kvPath, name: kvName}
	for _, s := range []*sharedStore{database, kv} {
		for range sharedClients {
			client := &sharedClient{Load: l, id: id, store: s, seen: map[string]Op{}}
			l.clients.Go(func() { client.run(ctx) })
			id++
		}
	}
	l.clients.Go(func() { l.poll(ctx, id, database) })
}

// sharedClient reads, writes and compares the keys of a store.
type sharedClient struct {
	*Load
	id    int
	store *sharedStore
	seen  map[string]Op // by key: the last request that was answered in time
}

func (c *sharedClient) run(ctx context.Context) {
	rest := time.NewTicker(sharedPace)
	defer rest.Stop()
	var node Node
	for n := 0; ; n++ {
		nodes := *c.nodes.Load()
		if n%requestsPerNode == 0 || find(nodes, node.ID) < 0 {
			node = nodes[rand.IntN(len(nodes))]
		}
		r := c.next(n)
		r.node = node
		primary := find(nodes, protocol.NodeID(c.primary.Load()))
		if primary >= 0 && c.store.path == databasePath && rand.IntN(4) > 0 {
			r.node = nodes[primary]
		}
		wait := sharedWait
		r.patience = wait
		if rand.IntN(longShare) == 0 {
			wait, r.patience = 0, longPatience
		}
		if o, ok := c.ask(r, wait); ok && o.Outcome == OK {
			c.seen[o.Key] = o
		}
		select {
		case <-rest.C:
		case <-ctx.Done():
			return
		}
	}
}

// next returns the next request, without its node.
func (c *sharedClient) next(n int) request {
	c.store.count.Add(1)
	r := request{path: c.store.path, op: Op{Client: c.id, Key: c.store.key()}}
	if c.store.path == kvPath && rand.IntN(onceShare) == 0 {
		r.op.Kind, r.op.Key, r.op.Value = OpPut, onceKey(c.id, n), c.value(c.id, n)
		return r
	}
	last, known := c.seen[r.op.Key]
	switch rand.IntN(4) {
	case 0:
		r.op.Kind = OpPut
	case 1:
		if r.op.Kind = OpPut; c.store.path == kvPath && known {
			r.op.Kind, r.op.Old, r.revision = OpCompare, last.held(), last.Rev
		}
	}
	if r.op.Kind != OpGet {
		r.op.Value = c.value(c.id, n)
	}
	return r
}

// poll reads shared keys of the database from every node, primary or not, over
// connections that stay open. A primary that was stopped finds these requests, sent after
// it was replaced, when it continues. It must not answer them.
func (l *Load) poll(ctx context.Context, id int, s *sharedStore) {
	tick := time.NewTicker(pollPace)
	defer tick.Stop()
	slots := map[protocol.NodeID]chan struct{}{}
	for {
		for _, node := range *l.nodes.Load() {
			own := slots[node.ID]
			if own == nil {
				own = make(chan struct{}, maxPolls)
				slots[node.ID] = own
			}
			select {
			case own <- struct{}{}:
			default:
				continue
			}
			l.sent.Go(func() {
				defer func() { <-own }()
				limited, cancel := context.WithTimeout(l.requests, longPatience)
				defer cancel()
				l.do(limited, request{node: node, path: s.path, op: Op{Client: id, Key: s.key()}, patience: longPatience})
			})
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// Keys are the keys that a load used, for reading them back. Each is listed once.
type Keys struct {
	Data       []string // shared keys of the database
	KV         []string // shared keys of /v1/kv
	KVPrefixes []string // prefixes of the keys of /v1/kv that were written once
}

// Keys returns the keys that the load used so far.
func (l *Load) Keys() Keys {
	l.mu.Lock()
	defer l.mu.Unlock()
	var k Keys
	for _, o := range l.ops {
		switch {
		case strings.HasPrefix(o.Key, sharedPrefix+dataName):
			k.Data = append(k.Data, o.Key)
		case strings.HasPrefix(o.Key, sharedPrefix+kvName):
			k.KV = append(k.KV, o.Key)
		case writtenOnce(o.Key) && o.Client >= l.cfg.Writers:
			k.KVPrefixes = append(k.KVPrefixes, o.Key[:strings.LastIndexByte(o.Key, '.')+1])
		}
	}
	for _, list := range []*[]string{&k.Data, &k.KV, &k.KVPrefixes} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return k
}
