package gossip

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Member describes a node.
type Member struct {
	NodeID       protocol.NodeID
	Local        bool               // this node
	Alive        bool               // according to gossip, which may be wrong
	Addr         string             // the HA address that the node advertises
	DatabaseAddr string             // of its database; may be empty
	APIAddr      string             // of its HTTP API; may be empty
	Version      string             // of its software; may be empty
	Heartbeat    protocol.Heartbeat // the last one; zero if there was none
	RTT          time.Duration      // of the last answered probe; 0 if there was none
	Seen         time.Time          // local time of its last sign of life; zero if there was none
	Report       string             // the last result of its Config.Report that has arrived
	Reported     time.Time          // local time of that arrival; zero if there was none
}

// view is the last known state of every node. It is kept in addition to memberlist's own
// list, which returns pointers to internal data.
type view struct {
	local protocol.NodeID
	mu    sync.Mutex
	nodes map[protocol.NodeID]*entry
	// claims has second addresses of nodes, which are tried when the first is dead.
	claims map[protocol.NodeID]string // IP:port
}

// entry is a Member and the address at which memberlist contacts it.
type entry struct {
	Member
	endpoint string // IP:port
	awaited  bool   // a new memberlist has not found it yet; see followDistance
}

func newView(local protocol.NodeID) *view {
	return &view{local: local, nodes: make(map[protocol.NodeID]*entry), claims: make(map[protocol.NodeID]string)}
}

// hasRoom reports whether a node is known or can be added.
func (v *view) hasRoom(id protocol.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.nodes[id] != nil || len(v.nodes) < maxMembers
}

// update changes the state of a node. If add is set it adds unknown nodes.
func (v *view) update(id protocol.NodeID, add bool, change func(*entry)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	m := v.nodes[id]
	if m == nil {
		if !add || len(v.nodes) >= maxMembers {
			return
		}
		m = &entry{Member: Member{NodeID: id, Local: id == v.local}}
		v.nodes[id] = m
	}
	change(m)
}

// alive returns how many nodes are alive, including this one.
func (v *view) alive() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := 0
	for _, m := range v.nodes {
		if m.Alive {
			n++
		}
	}
	return n
}

// endpoints returns the addresses at which memberlist contacts the nodes that are
// alive, including this one.
func (v *view) endpoints() map[string]bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := make(map[string]bool, len(v.nodes))
	for _, m := range v.nodes {
		if m.Alive {
			out[m.endpoint] = true
		}
	}
	return out
}

// claim stores a second address of a node until the node joins.
func (v *view) claim(id protocol.NodeID, endpoint string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.nodes[id] != nil {
		v.claims[id] = endpoint
	}
}

// unclaim removes the second address of a node.
func (v *view) unclaim(id protocol.NodeID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.claims, id)
}

// claimed returns the second addresses.
func (v *view) claimed() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Values(v.claims))
}

// Members describes all known nodes including this one, sorted by node ID. Dead
// nodes stay in the list. The caller may modify it.
func (g *Gossip) Members() []Member {
	own, ok := g.heartbeat()
	g.view.mu.Lock()
	defer g.view.mu.Unlock()
	out := make([]Member, 0, len(g.view.nodes))
	for _, m := range g.view.nodes {
		out = append(out, m.Member)
		if m.Local && ok {
			out[len(out)-1].Heartbeat, out[len(out)-1].Seen = own, time.Now()
		}
	}
	slices.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return out
}

// Lookup returns the last HA address that a node has advertised, even if it is
// dead; false if the node is unknown.
func (g *Gossip) Lookup(id protocol.NodeID) (addr string, ok bool) {
	g.view.mu.Lock()
	defer g.view.mu.Unlock()
	m := g.view.nodes[id]
	if m == nil || m.Addr == "" {
		return "", false
	}
	return m.Addr, true
}

// describe copies the metadata of a node to its entry. If it cannot be decoded, the
// address is the one that memberlist knows.
func describe(m *entry, n *memberlist.Node) error {
	m.endpoint = n.Address()
	told, err := decodeMeta(n.Meta)
	if err != nil {
		m.Addr = m.endpoint
		return err
	}
	m.Addr, m.DatabaseAddr, m.APIAddr, m.Version = told.addr, told.databaseAddr, told.apiAddr, told.version
	return nil
}
