// Command leader runs a job on one of three nodes. Start it with -id 1, 2 and 3; see docs/library/leader.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

func job(ctx context.Context, token uint64) error {
	for now := time.Now(); ctx.Err() == nil; now = time.Now() {
		fmt.Println(now.Format(time.RFC3339Nano), "working with token", token) // a real job sends it with each write
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func main() {
	id := flag.Uint64("id", 0, "this node's position in -nodes, from 1")
	nodes := flag.String("nodes", "127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603", "the addresses of all nodes")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := ha.Open(ctx, ha.Config{
		NodeID:      protocol.NodeID(*id),
		Nodes:       strings.Split(*nodes, ","),
		Credentials: ha.Credentials{Secret: ha.NewSecret([]byte(os.Getenv("SECRET")))},
		DataDir:     "data",
	}, ha.WhileLeading(job))
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("node %d is running", *id)
	select {
	case <-ctx.Done():
	case <-node.Done(): // it has failed, and Close returns why
	}
	if err := node.Close(); err != nil {
		log.Fatal(err)
	}
}
