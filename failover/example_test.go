package failover_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"time"

	"github.com/aiondb/aiondb-ha/failover/attach"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/hashicorp/raft"
)

// A program with a Raft of its own gets a lease and a fenced job from package attach. For a database, ha.Open sets a
// Driver up.
func Example() {
	conf, store := raft.DefaultConfig(), raft.NewInmemStore()
	conf.LocalID, conf.LogOutput = "alpha", io.Discard
	addr, transport := raft.NewInmemTransport("")
	r, err := raft.NewRaft(conf, fsm.New(nil), store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = r.Shutdown().Error() }()
	r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: addr}}})

	began := make(chan uint64, 1)
	leader, err := attach.Start(r, attach.Config{Lease: time.Second, Job: func(ctx context.Context, token uint64) error {
		select {
		case began <- token: // a real job sends the token with each write
		default:
		}
		<-ctx.Done()
		return nil
	}})
	if err != nil {
		log.Fatal(err)
	}
	token := <-began
	fmt.Println("may act:", leader.Check(token) == nil)
	if err := leader.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("after Close:", leader.Check(token))
	// Output:
	// may act: true
	// after Close: not primary
}
