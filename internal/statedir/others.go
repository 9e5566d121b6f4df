package statedir

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Peers is how to reach the other nodes. Without credentials, nobody can ask them whether they have their state.
type Peers struct {
	Nodes       []string // configured HA addresses, by node ID from 1
	Credentials credentials.Set
}

// Others are the other voters.
type Others struct {
	Running     []protocol.NodeID `json:"running"`     // they have their state, or do not answer whether they do
	Empty       []protocol.NodeID `json:"empty"`       // they run with an empty state directory, and so without a vote
	Stopped     []protocol.NodeID `json:"stopped"`     // their machines refuse connections
	Unreachable []protocol.NodeID `json:"unreachable"` // their machines do not answer: they, or this one, may be cut off
	// Addresses are where the nodes were looked for, the latest first. Running nodes have those that accept connections.
	Addresses map[protocol.NodeID][]string `json:"addresses"`
	// Silent is why it is not known of all running nodes whether they have their state.
	Silent string `json:"silent,omitempty"`
}

const howToAsk = "to ask them, name the config file of this node, which has the cluster secret, with --config"

// askOthers looks for nodes at their HA addresses, and asks those that run whether they have their state.
func askOthers(s core.Survey, p Peers) (Others, error) {
	o := connectTo(s.Addresses(p.Nodes))
	if len(o.Running) == 0 {
		return o, nil
	}
	if p.Credentials.Secret.Len() == 0 {
		o.Silent = howToAsk
		return o, nil
	}
	id, err := p.Credentials.Identity(s.Node)
	if err != nil {
		return o, err
	}
	mux, err := transport.Listen("127.0.0.1:0", id, nil) // nobody connects to it
	if err != nil {
		return o, err
	}
	messenger := transport.NewMessenger(mux, s.Node, func(id protocol.NodeID) []string { return o.Addresses[id] }, nil)
	empty, silent := s.Empty(context.Background(), messenger, o.Running)
	o.sort(empty, silent)
	return o, errors.Join(messenger.Close(), mux.Close())
}

// connectTo connects to nodes.
func connectTo(addresses map[protocol.NodeID][]string) Others {
	o := Others{Addresses: maps.Clone(addresses)}
	var mu sync.Mutex
	var dials sync.WaitGroup
	for id, all := range addresses {
		dials.Go(func() {
			to := &o.Stopped
			var accept []string
			for _, address := range all {
				conn, err := net.DialTimeout("tcp", address, pace.Far.Answer())
				if err == nil {
					_ = conn.Close()
					accept = append(accept, address)
				} else if !errors.Is(err, syscall.ECONNREFUSED) {
					to = &o.Unreachable
				}
			}
			mu.Lock()
			defer mu.Unlock()
			if len(accept) > 0 {
				to, o.Addresses[id] = &o.Running, accept
			}
			*to = append(*to, id)
		})
	}
	dials.Wait()
	slices.Sort(o.Running)
	slices.Sort(o.Stopped)
	slices.Sort(o.Unreachable)
	return o
}

// sort uses the answers of the running nodes.
func (o *Others) sort(empty []protocol.NodeID, silent map[protocol.NodeID]error) {
	o.Empty = empty
	var reasons []string
	o.Running = slices.DeleteFunc(o.Running, func(id protocol.NodeID) bool {
		err := silent[id]
		if errors.As(err, new(*transport.WrongNodeError)) && len(o.Addresses[id]) == 1 { // another node has moved there
			o.Unreachable = append(o.Unreachable, id)
			return true
		}
		if err != nil {
			reasons = append(reasons, err.Error())
		}
		return slices.Contains(empty, id)
	})
	o.Silent = strings.Join(reasons, "; ")
	slices.Sort(o.Unreachable)
}

// List names nodes with their addresses.
func (o Others) List(ids []protocol.NodeID) string {
	var all []string
	for _, id := range ids {
		all = append(all, fmt.Sprintf("%s (%s)", id, strings.Join(o.Addresses[id], " or ")))
	}
	return strings.Join(all, ", ")
}

// check returns an error if a majority of the voters may run, apart from those that are lost.
func (o Others) check(voters, lost []protocol.NodeID) error {
	for _, id := range lost {
		switch {
		case !slices.Contains(voters, id):
			return fmt.Errorf("node %s is not a voter: the voters are %s", id, protocol.ListNodes(voters))
		case slices.Contains(o.Running, id):
			return fmt.Errorf("node %s is not lost: it accepts connections at %s. To give it up, stop it first", id,
				strings.Join(o.Addresses[id], " or "))
		}
	}
	switch n := len(o.Running); {
	case n <= len(voters)/2:
	case o.Silent != "":
		return fmt.Errorf("these nodes run, and may be a majority of the %d voters: %s. It is not known whether they have "+
			"their state: %s. If their state directories are empty, you can also stop them", len(voters), o.List(o.Running),
			o.Silent)
	default:
		return fmt.Errorf("%d other voters run, which are a majority of %d: start this node as usual, and it "+
			"takes part again", n, len(voters))
	}
	unknown := slices.DeleteFunc(slices.Clone(o.Unreachable), func(id protocol.NodeID) bool {
		return slices.Contains(lost, id)
	})
	if len(o.Running)+len(unknown) > len(voters)/2 {
		return fmt.Errorf("a majority may still run, with a primary: there is no answer from the machines of these nodes: "+
			"%s. Check the network. If they are lost for good, repeat the command with --lost %s", o.List(unknown),
			strings.ReplaceAll(protocol.ListNodes(o.Unreachable), " ", ""))
	}
	return nil
}
