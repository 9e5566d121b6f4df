package localcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// roster has the nodes of a cluster. It is replaced and never changed.
type roster struct {
	nodes []Node        // by ID, without those that have left
	all   []Node        // by ID-1
	apis  []*api.Client // by ID-1
}

// newNode adds a node with the next ID to the roster. No other node may run on its machine.
func (c *Cluster) newNode(machine int) (Node, error) {
	old := c.roster.Load()
	id := c.NextID()
	host := loopback
	if c.cfg.Host != nil {
		host = c.cfg.Host(machine)
	}
	addr := func(i int) string {
		return net.JoinHostPort(host, strconv.Itoa(c.ports.Ports[(machine-1)*portsPerNode+i]))
	}
	n := Node{
		ID:      id,
		Machine: machine,
		Addr:    addr(0),
		APIAddr: addr(1),
		WALAddr: addr(2),
		OwnPort: c.cfg.OwnPort,
		Witness: int(id) == c.cfg.Layout.Witness,
		DataDir: filepath.Join(c.dir, "node-"+strconv.Itoa(machine)), // named after the first node on the machine
		LogPath: filepath.Join(c.dir, "node-"+id.String()+".log"),
	}
	n.TokenFile = c.tokenFile()
	client, err := api.NewClient(api.Config{Addresses: []string{"http://" + n.APIAddr}, Token: c.token,
		Timeout: apiTimeout})
	if err != nil {
		return n, err
	}
	c.roster.Store(&roster{
		nodes: append(slices.Clone(old.nodes), n),
		all:   append(slices.Clone(old.all), n),
		apis:  append(slices.Clone(old.apis), client),
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = append(c.running, nil)
	return n, nil
}

// Nodes returns the nodes by ID, without those that have left. The caller must not change the slice.
func (c *Cluster) Nodes() []Node { return c.roster.Load().nodes }

// DataNodes returns the nodes without the witness.
func (c *Cluster) DataNodes() []Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(n Node) bool { return n.Witness })
}

// Node returns the node with that ID, which must exist, or have existed.
func (c *Cluster) Node(id protocol.NodeID) Node { return c.roster.Load().all[id-1] }

// API returns a client that asks one node.
func (c *Cluster) API(id protocol.NodeID) *api.Client { return c.roster.Load().apis[id-1] }

// PeerSettings returns the settings with which a node finds the others. The first nodes always have
// the same list, even if those in it were removed.
func (c *Cluster) PeerSettings(id protocol.NodeID) []string {
	var others []string
	if int(id) <= c.cfg.Nodes {
		for _, n := range c.roster.Load().all[:c.cfg.Nodes] {
			others = append(others, n.Addr)
		}
		return []string{"AIONDB_HA_CLUSTER_NODES=" + strings.Join(others, ",")}
	}
	for _, n := range c.Nodes() {
		if n.ID != id {
			others = append(others, n.Addr)
		}
	}
	return []string{"AIONDB_HA_CLUSTER_NODES=", "AIONDB_HA_JOIN=" + strings.Join(others, ","),
		"AIONDB_HA_ADVERTISE_ADDR=" + c.Node(id).Addr}
}

// Machines returns the nodes that each machine has had.
func (c *Cluster) Machines() [][]protocol.NodeID {
	machines := make([][]protocol.NodeID, c.cfg.Nodes+c.cfg.Spares)
	for _, n := range c.roster.Load().all {
		machines[n.Machine-1] = append(machines[n.Machine-1], n.ID)
	}
	return machines
}

// FreeMachine returns a machine without a node; 0 if there is none.
func (c *Cluster) FreeMachine() int {
	for machine := 1; machine <= c.cfg.Nodes+c.cfg.Spares; machine++ {
		if !slices.ContainsFunc(c.Nodes(), func(n Node) bool { return n.Machine == machine }) {
			return machine
		}
	}
	return 0
}

// NextID returns the ID of the next node that joins.
func (c *Cluster) NextID() protocol.NodeID { return protocol.NodeID(len(c.roster.Load().all) + 1) }

// Join starts a new node on a free machine. It is no member of the cluster until AddMember.
// Calls of Join and Leave must not overlap.
func (c *Cluster) Join() (Node, error) {
	machine := c.FreeMachine()
	if machine == 0 {
		return Node{}, errors.New("no machine is free")
	}
	n, err := c.newNode(machine)
	if err != nil {
		return n, err
	}
	return n, c.Start(n.ID)
}

// Leave makes the machine of a node free. The node has ended, and its data directory is empty.
func (c *Cluster) Leave(id protocol.NodeID) {
	next := *c.roster.Load()
	next.nodes = slices.DeleteFunc(slices.Clone(next.nodes), func(n Node) bool { return n.ID == id })
	c.roster.Store(&next)
}

// AddMember makes a node that has joined a voter, as `aiondb-ha node add` does, and waits until it
// is one.
func (c *Cluster) AddMember(ctx context.Context, id protocol.NodeID) error {
	add := api.AddMember{Address: c.Node(id).Addr, AcceptRisk: true, Reason: "it is new"}
	return c.changeMember(ctx, id, len(c.Nodes()), func(via *api.Client) error {
		_, err := via.AddMember(ctx, add)
		return err
	})
}

// Replace makes a running node whose directory was emptied a voter again, as `aiondb-ha node
// replace` does, and waits until it is one.
func (c *Cluster) Replace(ctx context.Context, id protocol.NodeID) error {
	return c.changeMember(ctx, id, len(c.Nodes()), func(via *api.Client) error {
		return via.ReplaceNode(ctx, id, "its directory was emptied")
	})
}

// RemoveMember removes a node for good, as `aiondb-ha node remove` does, and waits until the others
// have a primary that counts without it.
func (c *Cluster) RemoveMember(ctx context.Context, id protocol.NodeID) error {
	remove := api.RemoveMember{Node: id, AcceptRisk: true, Reason: "its machine is needed"}
	return c.changeMember(ctx, id, len(c.Nodes())-1, func(via *api.Client) error {
		return via.RemoveMember(ctx, remove)
	})
}

// changeMember orders a change of a member through any other node, and again if that fails, like a
// patient operator. It waits until the primary counts by that number of voters, and all of them
// know that. A request that got no answer may have had its effect, and is then refused.
func (c *Cluster) changeMember(ctx context.Context, id protocol.NodeID, voters int,
	order func(via *api.Client) error) error {
	var refused error
	ordered := false
	what := fmt.Sprintf("the change of node %d, after which the cluster has %d voters", id, voters)
	err := c.Wait(ctx, what, func(statuses []Status) bool {
		for _, s := range statuses {
			if !ordered && s.NodeID != id {
				refused = order(c.API(s.NodeID))
				ordered = refused == nil
			}
		}
		know, confirmed := 0, false
		for _, s := range statuses {
			if s.Quorum.Voters == voters {
				know++
				confirmed = confirmed || s.Role == protocol.RolePrimary && s.Quorum.Confirmed
			}
		}
		return confirmed && know >= voters
	})
	if err != nil {
		return errors.Join(err, refused)
	}
	return nil
}
