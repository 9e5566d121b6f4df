package logstore

import "github.com/hashicorp/raft"

// Bootstrap is raft.BootstrapCluster, except that it also finishes a bootstrap that a crash or a full disk has
// interrupted. Call it before raft.NewRaft. It returns raft.ErrCantBootstrap for a node that has other state.
//
// Raft writes term 1 first and the configuration second. With the term alone, it refuses to bootstrap again, and the
// node never stands for election. That happens on every store.
func Bootstrap(conf *raft.Config, logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore,
	transport raft.Transport, members raft.Configuration) error {
	return raft.BootstrapCluster(conf, logs, withoutFirstTerm{stable}, snapshots, transport, members)
}

// withoutFirstTerm hides term 1 of a node that has never voted. Raft itself looks for entries and snapshots.
type withoutFirstTerm struct{ raft.StableStore }

// GetUint64 implements raft.StableStore.
func (s withoutFirstTerm) GetUint64(key []byte) (uint64, error) {
	value, err := s.StableStore.GetUint64(key)
	if err != nil || string(key) != KeyCurrentTerm || value != 1 {
		return value, err
	}
	voted, err := s.StableStore.GetUint64([]byte(KeyLastVoteTerm))
	if err != nil && err.Error() != ErrKeyNotFound.Error() { // other stores have their own error with this text
		return 0, err
	}
	if voted > 0 {
		return value, nil
	}
	return 0, nil
}
