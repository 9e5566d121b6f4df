// Command store runs a hashicorp/raft node on jsonlstore: a counter that adds
// numbers, with a log that grep and jq can read.
//
//	go run ./examples/store DIR 1 2 3
//	jq -c '[.index, .term, .command]' DIR/raft_log.jsonl
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: store DIR [NUMBER...]")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "store:", err)
		os.Exit(1)
	}
}

// run adds the numbers to the counter whose log is in dir, and prints the total.
func run(dir string, numbers []string, out io.Writer) (err error) {
	// To use jsonlstore, a program needs only these lines.
	store, err := jsonlstore.Open(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	conf := raft.DefaultConfig()
	conf.LocalID = "counter"
	conf.Logger = hclog.NewNullLogger()
	addr, trans := raft.NewInmemTransport("")
	snapshots := raft.NewDiscardSnapshotStore() // the log has the complete history
	self := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: addr}}}
	err = logstore.Bootstrap(conf, store, store, snapshots, trans, self)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // ErrCantBootstrap: the node was started before
		return err
	}
	sum := &counter{}
	node, err := raft.NewRaft(conf, sum, store, store, snapshots, trans)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Shutdown().Error()) }()
	<-node.LeaderCh()
	for _, n := range numbers {
		if err := node.Apply([]byte(n), time.Minute).Error(); err != nil {
			return err
		}
	}
	if err := node.Barrier(time.Minute).Error(); err != nil {
		return err
	}
	_, err = fmt.Fprintln(out, sum.total.Load())
	return err
}

// counter is the state machine.
type counter struct{ total atomic.Int64 }

func (c *counter) Apply(l *raft.Log) any {
	n, err := strconv.ParseInt(string(l.Data), 10, 64)
	if err == nil {
		c.total.Add(n)
	}
	return err
}

func (c *counter) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("the log is never compacted")
}

func (c *counter) Restore(io.ReadCloser) error { return errors.New("there are no snapshots") }
