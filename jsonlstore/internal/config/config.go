// Package config holds the options of a store.
package config

import (
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Options is the result of all jsonlstore.Option values.
type Options struct {
	Logger    hclog.Logger
	Rules     codec.Rules
	Snapshots raft.SnapshotStore

	// Only tests change these.
	FS          vfs.FS
	Room        int   // spaces to preallocate, in bytes
	PartBytes   int64 // length at which the open part is sealed
	LoadedParts int   // sealed parts that stay open
}
