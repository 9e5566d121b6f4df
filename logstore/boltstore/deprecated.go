// Package boltstore forwards to the package that replaced it. It is a module of its own, so that the
// module logstore stays free of its dependencies.
//
// Deprecated: Use github.com/aiondb/aiondb-ha/migrate/boltstore.
package boltstore

import (
	"github.com/aiondb/aiondb-ha/migrate/boltstore"
)

// These types have moved.
//
// Deprecated: Use the same names in package boltstore.
type (
	Database = boltstore.Database
	Options  = boltstore.Options
	Store    = boltstore.Store
)

// ErrNotRaft is an earlier name.
//
// Deprecated: Use [boltstore.ErrNotRaft].
var ErrNotRaft = boltstore.ErrNotRaft

// Open is an earlier name.
//
// Deprecated: Use [boltstore.Open].
func Open(path string, o Options) (*Store, error) {
	return boltstore.Open(path, o)
}

// OpenDatabase is an earlier name.
//
// Deprecated: Use [boltstore.OpenDatabase].
func OpenDatabase(path string) (*Database, error) {
	return boltstore.OpenDatabase(path)
}
