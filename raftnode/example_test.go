package raftnode_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/aiondb/aiondb-ha/raftnode"
)

// Node 1 of 3 starts as a follower.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "raft")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	node, err := raftnode.Open(1, 3, dir)
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	fmt.Println(node.Role())
	// Output: Follower
}

// Three nodes in one process commit a command. The caller is their network.
func ExampleNode_Deliver() {
	dir, err := os.MkdirTemp("", "raft")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	nodes := map[protocol.NodeID]*raftnode.Node{}
	for id := protocol.NodeID(1); id <= 3; id++ {
		if nodes[id], err = raftnode.Open(id, 3, filepath.Join(dir, id.String())); err != nil {
			log.Fatal(err)
		}
		defer nodes[id].Close()
	}
	for _, node := range nodes {
		go func() {
			for m := range node.Messages() {
				_ = nodes[m.To].Deliver(m) // a message may be lost
			}
		}()
	}

	for range time.Tick(50 * time.Millisecond) {
		for _, node := range nodes {
			index, err := node.Propose(context.Background(), command.UpdateConfig{Key: "region", Value: "eu"})
			if err != nil {
				continue // not the leader, or an unknown outcome: this command is safe to repeat
			}
			for entry, err := range node.Committed(index - 1) {
				fmt.Printf("%+v %v\n", entry.Command, err)
				return
			}
		}
	}
	// Output: {Key:region Value:eu} <nil>
}
