// Package walstore forwards to the package that replaced it. It is a module of its own, so that the
// module logstore stays free of its dependencies.
//
// Deprecated: Use github.com/aiondb/aiondb-ha/migrate/walstore.
package walstore

import (
	"github.com/aiondb/aiondb-ha/migrate/walstore"
)

// These types have moved.
//
// Deprecated: Use the same names in package walstore.
type (
	Source = walstore.Source
	Store  = walstore.Store
)

// ErrNotWAL is an earlier name.
//
// Deprecated: Use [walstore.ErrNotWAL].
var ErrNotWAL = walstore.ErrNotWAL

// Open is an earlier name.
//
// Deprecated: Use [walstore.Open].
func Open(dir string) (*Store, error) {
	return walstore.Open(dir, walstore.Options{})
}

// OpenSource is an earlier name.
//
// Deprecated: Use [walstore.OpenSource].
func OpenSource(dir string) (*Source, error) {
	return walstore.OpenSource(dir)
}
