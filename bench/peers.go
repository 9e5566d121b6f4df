package main

import (
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"go.etcd.io/bbolt"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// store combines the log store and the stable store of hashicorp/raft.
type store interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// kind is one of the compared stores.
type kind struct {
	name string
	open func(dir string) (store, error) // dir exists
}

// The columns of every table. disk is not a store, but the raw disk for comparison.
const (
	nameJSONL = "jsonlstore"
	nameWAL   = "raft-wal"
	nameBolt  = "raft-boltdb"
	nameDisk  = "disk"

	nameRelease = "release" // an earlier jsonlstore, which tools/bench-store adds to kinds
)

// kinds lists the stores. Each is opened as its documentation recommends, with
// every write synced.
var kinds = []kind{
	{nameJSONL, func(dir string) (store, error) { return jsonlstore.Open(dir) }},
	{nameWAL, func(dir string) (store, error) { return wal.Open(dir, wal.WithLogger(hclog.NewNullLogger())) }},
	{nameBolt, func(dir string) (store, error) {
		return raftboltdb.New(raftboltdb.Options{
			Path:        filepath.Join(dir, "raft.db"),
			BoltOptions: &bbolt.Options{FreelistType: bbolt.FreelistMapType},
		})
	}},
}
