package gossip_test

import (
	"bytes"
	"fmt"
	"log"

	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/memberlist"
)

// Two nodes find each other, and each learns the other's position from the answers
// to its probes.
func Example() {
	var peers []string
	var transports []memberlist.Transport
	for tries := 0; len(peers) < 2; tries++ {
		// Port 0 picks a free TCP port, which may be taken for UDP. A real node has a fixed one.
		transport, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{"127.0.0.1"}, Logger: log.Default()})
		if err == nil {
			transports = append(transports, transport)
			peers = append(peers, fmt.Sprint("127.0.0.1:", transport.GetAutoBindPort()))
		} else if tries > 10 {
			log.Fatal(err)
		}
	}
	heard := make(chan gossip.Evidence, 64)
	for i, addr := range peers {
		id := protocol.NodeID(i + 1)
		config := gossip.Config{
			Local: id, Advertise: addr, Peers: peers,
			Keys:      [][]byte{bytes.Repeat([]byte("k"), 32)},
			Transport: transports[i],
			Heartbeat: func() protocol.Heartbeat {
				return protocol.Heartbeat{NodeID: id, Epoch: 4, WALLSN: protocol.LSN(1000 + i), Role: protocol.RoleReplica}
			},
		}
		if id == 1 {
			config.Evidence = func(e gossip.Evidence) { heard <- e }
		}
		g, err := gossip.Start(config)
		if err != nil {
			fmt.Println(err)
			return
		}
		defer func() { _ = g.Close() }()
	}
	for e := range heard {
		if e.Kind == gossip.Heartbeat {
			fmt.Printf("node %s is %s at LSN %d\n", e.NodeID, e.Heartbeat.Role, e.Heartbeat.WALLSN)
			break
		}
	}
	// Output: node 2 is replica at LSN 1001
}
