package storetest

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

const (
	// onTrial is the ID and the address of the node on the machine.
	onTrial = "trial"
	// trailingLogs is how many entries a compaction leaves.
	trailingLogs = 4
	// programPatience bounds every wait for Raft.
	programPatience = time.Minute
)

// trial is one run of a program with one crash. Raft's timeouts never pass, so the trial starts each election.
type trial struct {
	t    testing.TB
	at   int    // the operation of the crash
	disk uint64 // the seed of the disk after it

	machine   Machine
	snapshots *memorySnapshots
	store     *ghostStore
	running   []*node
	crashed   bool

	commands int      // how many were proposed
	possible []string // the states that the crash may leave: the last acknowledged one, and later ones
}

// nodeConfig is what a node starts from.
type nodeConfig struct {
	id        string
	store     logstore.Raw
	snapshots raft.SnapshotStore
	founder   bool // it bootstraps a cluster of one
}

// node is a running Raft.
type node struct {
	*raft.Raft
	state     *commandList
	transport *raft.InmemTransport
}

// unpipelined is a transport without pipelines, because a full one can block Raft's shutdown.
type unpipelined struct{ *raft.InmemTransport }

// AppendEntriesPipeline implements raft.Transport.
func (unpipelined) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (r *trial) run(check func(*trial)) {
	defer func() {
		r.stop(r.running...)
		if r.store != nil {
			r.store.Close()
		}
	}()
	r.possible = []string{""}
	check(r)
}

func (r *trial) fail(format string, args ...any) {
	r.t.Fatalf("crash at operation %d, disk %d: %s", r.at, r.disk, fmt.Sprintf(format, args...))
}

// open opens the store on the machine.
func (r *trial) open() {
	r.snapshots.setMachine(r.machine)
	store, err := r.machine.Open()
	if err != nil && !r.machine.Crashed() {
		r.fail("Open: %v", err)
	}
	r.store = newGhostStore(r.machine, store)
}

// reboot opens the store on the disk that the crash has left. Without a crash, the power fails now.
func (r *trial) reboot() {
	r.crashed = r.machine.Crashed()
	image := r.machine.AfterCrash(r.disk)
	r.store.Close()
	r.machine, r.store = image, nil
	r.open()
}

func (r *trial) ownNode(founder bool) nodeConfig {
	return nodeConfig{id: onTrial, store: r.store, snapshots: r.snapshots, founder: founder}
}

// newOtherNode returns a node that does not crash.
func newOtherNode() nodeConfig {
	return nodeConfig{id: "other", store: logstore.NewMemory(), snapshots: &memorySnapshots{}, founder: true}
}

func (r *trial) start(c nodeConfig) *node {
	conf := raft.DefaultConfig()
	conf.LocalID, conf.LogOutput, conf.LogLevel = raft.ServerID(c.id), io.Discard, "off"
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = time.Hour, time.Hour, time.Hour
	conf.CommitTimeout, conf.TrailingLogs = time.Millisecond, trailingLogs
	n := &node{state: &commandList{}}
	_, n.transport = raft.NewInmemTransportWithTimeout(raft.ServerAddress(c.id), programPatience)
	if c.founder {
		alone := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: n.transport.LocalAddr()}}}
		err := logstore.Bootstrap(conf, c.store, c.store, c.snapshots, n.transport, alone)
		if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
			r.fail("the bootstrap: %v", err)
		}
	}
	var err error
	if n.Raft, err = raft.NewRaft(conf, n.state, c.store, c.store, c.snapshots, unpipelined{n.transport}); err != nil {
		r.fail("starting Raft: %v", err)
	}
	r.running = append(r.running, n)
	return n
}

func (r *trial) startAlone() *node { return r.lead(r.start(r.ownNode(true))) }

// startPair starts the other node as the leader, and the node on trial.
func (r *trial) startPair(other nodeConfig) (leader, follower *node) {
	leader, follower = r.start(other), r.start(r.ownNode(false))
	leader.transport.Connect(onTrial, follower.transport)
	follower.transport.Connect(leader.transport.LocalAddr(), leader.transport)
	return r.lead(leader), follower
}

// lead makes n the leader, and waits until it has applied its log.
func (r *trial) lead(n *node) *node {
	if len(n.GetConfiguration().Configuration().Servers) == 0 {
		r.fail("the node has no configuration")
	}
	_, caller := raft.NewInmemTransportWithTimeout("caller", programPatience)
	caller.Connect(n.transport.LocalAddr(), n.transport)
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	if err := caller.TimeoutNow("", n.transport.LocalAddr(), request, &raft.TimeoutNowResponse{}); err != nil {
		r.fail("starting an election: %v", err)
	}
	r.wait("the election", func() error { <-n.LeaderCh(); return nil })
	r.await("the first entry of the term", n.Barrier(0))
	return n
}

// stop shuts nodes down. It refuses the messages that they still send each other.
func (r *trial) stop(nodes ...*node) {
	var refusing sync.WaitGroup
	stopped := make(chan struct{})
	var shutdowns []raft.Future
	for _, n := range nodes {
		shutdowns = append(shutdowns, n.Shutdown())
		refusing.Add(1)
		go func() {
			defer refusing.Done()
			for {
				select {
				case rpc := <-n.transport.Consumer():
					rpc.Respond(nil, raft.ErrRaftShutdown)
				case <-stopped:
					return
				}
			}
		}()
	}
	for _, f := range shutdowns {
		f.Error()
	}
	close(stopped)
	refusing.Wait()
	r.running = slices.DeleteFunc(slices.Clone(r.running), func(n *node) bool { return slices.Contains(nodes, n) })
}

// wait fails unless do succeeds in time, and before the store on trial refuses a write.
func (r *trial) wait(what string, do func() error) {
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		if err != nil {
			r.fail("%s: %v", what, err)
		}
	case err := <-r.store.refused:
		r.fail("%s: the store refuses a write: %v", what, err)
	case <-time.After(programPatience):
		r.fail("%s does not end", what)
	}
}

func (r *trial) await(what string, f raft.Future) { r.wait(what, f.Error) }

// change changes the state of n. The change counts as acknowledged if it ends before the crash.
func (r *trial) change(n *node, what string, do func() error) {
	r.wait(what, do)
	if !r.machine.Crashed() {
		r.possible = nil
	}
	r.possible = append(r.possible, n.state.String())
}

// write applies commands, one at a time.
func (r *trial) write(n *node, count int) {
	for range count {
		r.commands++
		r.change(n, "a write", n.Apply(fmt.Append(nil, r.commands, ";"), 0).Error)
	}
}

// catchUp waits until the follower has applied the whole log of the leader.
func (r *trial) catchUp(follower, leader *node) {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(programPatience); follower.AppliedIndex() < leader.LastIndex(); {
		r.wait("catching up", func() error { <-tick.C; return nil })
		if time.Now().After(end) {
			r.fail("the follower stays at index %d of %d", follower.AppliedIndex(), leader.LastIndex())
		}
	}
}

// commandList is a state machine whose state is the text of all commands.
type commandList struct {
	mu   sync.Mutex
	text string
}

func (c *commandList) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.text
}

// Apply implements raft.FSM.
func (c *commandList) Apply(l *raft.Log) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.text += string(l.Data)
	return nil
}

// Snapshot implements raft.FSM.
func (c *commandList) Snapshot() (raft.FSMSnapshot, error) { return savedText(c.String()), nil }

// Restore implements raft.FSM.
func (c *commandList) Restore(from io.ReadCloser) error {
	text, err := io.ReadAll(from)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.text = string(text)
	return err
}

// savedText is a snapshot of a commandList.
type savedText string

// Persist implements raft.FSMSnapshot.
func (s savedText) Persist(sink raft.SnapshotSink) error {
	_, err := io.WriteString(sink, string(s))
	return errors.Join(err, sink.Close())
}

// Release implements raft.FSMSnapshot.
func (savedText) Release() {}
