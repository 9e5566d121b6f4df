package statedir

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxAsked bounds the addresses at which a recovery looks for nodes.
const maxAsked = 1024

// askEveryone returns an error if any node that can be found knows a reason against a recovery. The directory may
// be old, so it also asks the nodes in the settings, and those that the nodes which answer know.
func askEveryone(s core.Survey, p Peers) (err error) {
	addresses := s.Everywhere(p.Nodes)
	if p.Credentials.Secret.Len() == 0 {
		return nobodyRuns(addresses)
	}
	identity, err := p.Credentials.Identity(s.Node)
	if err != nil {
		return err
	}
	mux, err := transport.Listen("127.0.0.1:0", identity, nil) // nobody connects to it
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, mux.Close()) }()
	views := map[protocol.NodeID]custody.View{}
	for asked := 0; asked < len(addresses) && asked < maxAsked; {
		ctx, cancel := context.WithTimeout(context.Background(), 2*pace.Far.Answer())
		found := transport.CheckPeers(ctx, mux, addresses[asked:])
		cancel()
		if asked = len(addresses); len(found.Rejected) > 0 {
			return fmt.Errorf("a node runs, and cannot be asked: %w. Stop it, or name the config file of this node with "+
				"--config", found.Errors[found.Rejected[0]])
		}
		for _, address := range found.Accepted {
			if found.Nodes[address] == protocol.NoNode {
				return fmt.Errorf("the node at %s is starting, and may know more than this directory: repeat the command "+
					"when it has started, or stop it", address)
			}
			messenger := transport.NewMessenger(mux, s.Node, func(protocol.NodeID) []string { return []string{address} }, nil)
			more, err := s.Ask(context.Background(), messenger, found.Nodes[address], views)
			if err = errors.Join(err, messenger.Close()); err != nil {
				return fmt.Errorf("a node runs at %s: %w. Repeat the command, or stop that node", address, err)
			}
			addresses = append(addresses,
				slices.DeleteFunc(more, func(a string) bool { return slices.Contains(addresses, a) })...)
		}
	}
	return s.Recoverable(views)
}

// nobodyRuns returns an error if one of the addresses accepts connections.
func nobodyRuns(addresses []string) error {
	numbered := map[protocol.NodeID][]string{}
	for i, address := range addresses {
		numbered[protocol.NodeID(i)] = []string{address}
	}
	if running := connectTo(numbered).Running; len(running) > 0 {
		return fmt.Errorf("nodes run, one at %s, and may know more than this directory: stop them, or, %s",
			addresses[running[0]], howToAsk)
	}
	return nil
}
