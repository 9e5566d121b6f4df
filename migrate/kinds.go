// Package migrate opens every kind of store in this module by name, and copies a
// log from one store to another.
//
//	jsonl     a directory with raft_log.jsonl and raft_state.json   (package jsonlstore)
//	wal       a directory of hashicorp/raft-wal                     (package walstore)
//	boltdb    a file of hashicorp/raft-boltdb, version 1 or 2       (package boltstore)
//	memory    nothing on disk                                       (logstore.Memory)
//
// It depends on the packages of all stores. A program that uses one store should
// import only that store's package.
package migrate

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate/boltstore"
	"github.com/aiondb/aiondb-ha/migrate/walstore"
)

// All returns a registry with all kinds. The options apply to JSONL.
func All(opts ...jsonlstore.Option) *Registry {
	return NewRegistry(JSONL(opts...), WAL(), BoltDB(), Memory())
}

// JSONL returns the kind of package jsonlstore. It opens stores with the given
// options.
func JSONL(opts ...jsonlstore.Option) Kind {
	return Kind{
		Name:    "jsonl",
		Summary: "a directory with " + jsonlstore.LogFile + ", a log that grep and jq can read",
		Matches: func(path string) bool {
			return isFile(filepath.Join(path, jsonlstore.LogFile)) || isFile(filepath.Join(path, jsonlstore.StateFile))
		},
		Open: func(path string) (logstore.Store, error) { return storeOrNil(jsonlstore.Open(path, opts...)) },
		OpenSource: func(path string) (logstore.Source, error) {
			return sourceOrNil(jsonlstore.OpenSource(path, opts...))
		},
		Program: func(path string) string {
			return fmt.Sprintf(`import "github.com/aiondb/aiondb-ha/jsonlstore"

store, err := jsonlstore.Open(%q, jsonlstore.WithSnapshots(snapshots))
if err != nil {
	return err
}
defer store.Close() // after raft's Shutdown
r, err := raft.NewRaft(config, fsm, store, store, snapshots, transport)`, path)
		},
	}
}

// WAL returns the kind of hashicorp/raft-wal.
func WAL() Kind {
	return Kind{
		Name:    "wal",
		Summary: "a directory of hashicorp/raft-wal",
		Matches: func(path string) bool { return isFile(filepath.Join(path, walstore.MetaFile)) },
		Open: func(path string) (logstore.Store, error) {
			s, err := walstore.Open(path, walstore.Options{})
			if err != nil {
				return nil, err
			}
			return logstore.Checked(s), nil
		},
		OpenSource: func(path string) (logstore.Source, error) { return sourceOrNil(walstore.OpenSource(path)) },
		Program: func(path string) string {
			return fmt.Sprintf(`import wal "github.com/hashicorp/raft-wal"

store, err := wal.Open(%q)
if err != nil {
	return err
}
defer store.Close() // after raft's Shutdown
r, err := raft.NewRaft(config, fsm, store, store, snapshots, transport)`, path)
		},
	}
}

// BoltDB returns the kind of hashicorp/raft-boltdb. It writes boltstore.OldTimes; see BoltDBWith.
func BoltDB() Kind {
	return Kind{
		Name:    "boltdb",
		Summary: "a file of hashicorp/raft-boltdb, version 1 or 2, usually named raft.db",
		Matches: func(path string) bool {
			if !isFile(path) {
				return false
			}
			s, err := boltstore.Open(path, boltstore.Options{ReadOnly: true})
			if err != nil {
				return false
			}
			return s.Close() == nil
		},
		Open:     func(path string) (logstore.Store, error) { return openBolt(path, boltstore.Options{}) },
		OpenFast: func(path string) (logstore.Store, error) { return openBolt(path, boltstore.Options{NoSync: true}) },
		OpenSource: func(path string) (logstore.Source, error) {
			return sourceOrNil(boltstore.Open(path, boltstore.Options{ReadOnly: true}))
		},
		Program: func(path string) string {
			return fmt.Sprintf(`import raftboltdb "github.com/hashicorp/raft-boltdb/v2"

store, err := raftboltdb.NewBoltStore(%q)
if err != nil {
	return err
}
defer store.Close() // after raft's Shutdown
r, err := raft.NewRaft(config, fsm, store, store, snapshots, transport)`, path)
		},
	}
}

func openBolt(path string, o boltstore.Options) (logstore.Store, error) {
	s, err := boltstore.Open(path, o)
	if err != nil {
		return nil, err
	}
	return logstore.Checked(s), nil
}

// Memory returns the kind of logstore.Memory. It ignores the path.
func Memory() Kind {
	return Kind{
		Name:    "memory",
		Summary: "in memory, for tests; lost when the program ends",
		Open:    func(string) (logstore.Store, error) { return logstore.NewMemory(), nil },
		Program: func(string) string {
			return `import "github.com/aiondb/aiondb-ha/logstore"

store := logstore.NewMemory()
r, err := raft.NewRaft(config, fsm, store, store, snapshots, transport)`
		},
	}
}

// storeOrNil returns a nil interface after an error, and not one that holds a nil pointer.
func storeOrNil(s logstore.Store, err error) (logstore.Store, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

// sourceOrNil is storeOrNil for a source.
func sourceOrNil(s logstore.Source, err error) (logstore.Source, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
