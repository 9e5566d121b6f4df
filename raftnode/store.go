package raftnode

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Keys in the state file.
const (
	ownerKey  = "raftnode"        // the node's ID and the size of its cluster
	commitKey = "raftnode commit" // the commit index at Close; the store's own changes only with an append
)

var errNoSnapshots = errors.New("raftnode has no snapshots: a follower must have the first entry of the leader's log")

// openStore opens the directory of the node id, whose voters are 1 to last.
func openStore(dir string, id, last protocol.NodeID, logger hclog.Logger) (*jsonlstore.Store, error) {
	if _, err := os.Stat(filepath.Join(dir, "snapshots")); err == nil {
		return nil, fmt.Errorf("%s has snapshots, so it belongs to another kind of node: choose another directory", dir)
	}
	store, err := jsonlstore.Open(dir, jsonlstore.WithForeignCommands(command.Normalize), jsonlstore.WithLogger(logger))
	if err != nil {
		return nil, err
	}
	if err := claim(store, fmt.Sprintf("node %d of %d", id, last)); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", dir, err), store.Close())
	}
	return store, nil
}

// claim records the owner of a store, and rejects another one. With another ID a node could
// vote twice, and with another size two majorities need not overlap.
func claim(store *jsonlstore.Store, owner string) error {
	stored, err := store.Get([]byte(ownerKey))
	if err != nil && !errors.Is(err, logstore.ErrKeyNotFound) {
		return err
	}
	if len(stored) > 0 && string(stored) != owner {
		return fmt.Errorf("it belongs to %s, not to %s: pass that ID and size, or another directory", stored, owner)
	}
	if err := checkLog(store); err != nil {
		return err
	}
	return store.Set([]byte(ownerKey), []byte(owner))
}

// checkLog rejects a log with anything but commands. Raft would obey the voters in another
// program's log, and it panics at an entry that it cannot read.
func checkLog(store *jsonlstore.Store) error {
	first, err := store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := store.LastIndex()
	for index := max(first, 1); index <= last && err == nil; index++ {
		var l raft.Log
		if err = store.GetLog(index, &l); err == nil {
			_, err = decode(&l)
		}
	}
	return err
}

// storedCommitIndex returns the commit index that AionDB or Close has stored.
func storedCommitIndex(store *jsonlstore.Store) (uint64, error) {
	atClose, err := store.GetUint64([]byte(commitKey))
	if err != nil && !errors.Is(err, logstore.ErrKeyNotFound) {
		return 0, err
	}
	own, err := store.GetCommitIndex()
	if err != nil {
		return 0, err
	}
	last, err := store.LastIndex() // a repair may have shortened the log
	return min(max(own, atClose), last), err
}

// fixedVoters gives Raft its voters as an empty snapshot in front of the log. The log then
// has only commands, as in AionDB.
type fixedVoters struct {
	last   protocol.NodeID
	before uint64 // the index before the first entry
}

func (v fixedVoters) List() ([]*raft.SnapshotMeta, error) {
	// Raft holds no election while the index of its configuration is 0.
	meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: v.before, ConfigurationIndex: 1}
	for id := protocol.NodeID(1); id <= v.last; id++ {
		meta.Configuration.Servers = append(meta.Configuration.Servers,
			raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id.String()), Address: address(id)})
	}
	return []*raft.SnapshotMeta{meta}, nil
}

func (fixedVoters) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return nil, nil, errNoSnapshots
}

func (fixedVoters) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (
	raft.SnapshotSink, error) {
	return nil, errNoSnapshots
}

// noMachine applies nothing. The caller reads Node.Committed at its own pace.
type noMachine struct{}

func (noMachine) Apply(*raft.Log) any                 { return nil }
func (noMachine) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoSnapshots }
func (noMachine) Restore(io.ReadCloser) error         { return errNoSnapshots }
