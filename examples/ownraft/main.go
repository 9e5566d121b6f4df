// Command ownraft plugs the log store, the FSM, gossip and a fenced job into a plain hashicorp/raft. The job records in
// the FSM which nodes gossip finds alive. Start it with -id 1, 2 and 3; see docs/library/own-raft.md.
package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover/attach"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
)

var (
	id       = flag.Uint64("id", 0, "this node's position in -nodes and -gossip, from 1")
	nodes    = flag.String("nodes", "127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603", "Raft's addresses")
	gossipAt = flag.String("gossip", "127.0.0.1:7611,127.0.0.1:7612,127.0.0.1:7613", "gossip's addresses")
	timeout  = flag.Duration("timeout", 500*time.Millisecond, "Raft's timeouts")
	lease    = flag.Duration("lease", attach.DefaultLease, "the lease, the same on all nodes")
	level    = flag.String("log", "off", "the level of the log, such as info")
)

func main() {
	flag.Parse()
	if err := run(strings.Split(*nodes, ","), strings.Split(*gossipAt, ",")); err != nil {
		log.Fatal(err)
	}
}

func run(raftAddrs, gossipAddrs []string) (err error) {
	if *id < 1 || *id > uint64(len(raftAddrs)) || len(gossipAddrs) != len(raftAddrs) || os.Getenv("SECRET") == "" {
		return fmt.Errorf("set SECRET, and pass an -id from 1 to %d and as many addresses in -gossip", len(raftAddrs))
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	logger := hclog.New(&hclog.LoggerOptions{Level: hclog.LevelFromString(*level)})

	dir := filepath.Join("data", fmt.Sprint("ownraft-", *id))
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, logger)
	if err != nil {
		return err
	}
	store, err := jsonlstore.Open(dir, jsonlstore.WithSnapshots(snapshots))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	r, err := startRaft(raftAddrs, store, snapshots, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Shutdown().Error()) }()
	members, err := startGossip(gossipAddrs, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, members.Close()) }()

	leader, err := attach.Start(r, attach.Config{Lease: *lease, Logger: logger,
		Job: func(ctx context.Context, token uint64) error { return recordMembers(ctx, token, r, members) }})
	if err != nil {
		return err
	}
	log.Printf("node %d is running", *id)
	for <-signals == syscall.SIGQUIT { // Ctrl-\
		if err := leader.Switchover(context.Background(), ""); err != nil {
			logger.Error("no switchover", "error", err)
		}
	}
	return leader.Close()
}

// recordMembers is the job. Its lines stand for writes to another system, which would check their tokens.
func recordMembers(ctx context.Context, token uint64, r *raft.Raft, members *gossip.Gossip) error {
	recorded := ""
	for now := time.Now(); ctx.Err() == nil; now = time.Now() {
		var ids []string
		for _, m := range members.Members() {
			if m.Alive {
				ids = append(ids, m.NodeID.String())
			}
		}
		alive := strings.Join(ids, ",")
		fmt.Println(now.Format(time.RFC3339Nano), "working with token", token, "and the nodes", alive)
		if alive != recorded {
			entry, err := command.Encode(command.UpdateConfig{Key: "alive", Value: alive})
			if err != nil {
				return err
			}
			if r.Apply(entry, time.Second).Error() == nil { // otherwise the next step tries again
				recorded = alive
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func startRaft(addrs []string, store *jsonlstore.Store, snapshots raft.SnapshotStore,
	logger hclog.Logger) (*raft.Raft, error) {
	var all raft.Configuration
	for i, addr := range addrs {
		name := raft.ServerID("server-" + strconv.Itoa(i+1))
		all.Servers = append(all.Servers, raft.Server{ID: name, Address: raft.ServerAddress(addr)})
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = all.Servers[*id-1].ID, logger
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = *timeout, *timeout, *timeout
	// With more requests in flight, a refusal can block Raft's pipeline, and then its Shutdown, for ever.
	transport, err := raft.NewTCPTransportWithConfig(addrs[*id-1], nil,
		&raft.NetworkTransportConfig{MaxRPCsInFlight: 1, MaxPool: 3, Timeout: time.Second, Logger: logger})
	if err != nil {
		return nil, err
	}
	err = raft.BootstrapCluster(conf, store, store, snapshots, transport, all)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // that one means a restart
		return nil, err
	}
	r, err := raft.NewRaft(conf, fsm.New(logger), store, store, snapshots, transport)
	// A heartbeat that bypasses Raft's main loop can leave a candidate with a dead leader, and it then refuses all votes.
	transport.SetHeartbeatHandler(nil)
	return r, err
}

func startGossip(addrs []string, logger hclog.Logger) (*gossip.Gossip, error) {
	own, err := net.ResolveTCPAddr("tcp", addrs[*id-1])
	if err != nil {
		return nil, err
	}
	transport, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{own.IP.String()}, BindPort: own.Port, Logger: logger.StandardLogger(nil)})
	if err != nil {
		return nil, err
	}
	local, key := protocol.NodeID(*id), sha256.Sum256([]byte(os.Getenv("SECRET")))
	return gossip.Start(gossip.Config{Local: local, Advertise: addrs[*id-1], Peers: addrs, Keys: [][]byte{key[:]},
		Transport: transport, Logger: logger,
		Heartbeat: func() protocol.Heartbeat { return protocol.Heartbeat{NodeID: local, Role: protocol.RoleReplica} }})
}
