// Package kinds forwards to the package that replaced it. It is a module of its own, so that the
// module logstore stays free of its dependencies.
//
// Deprecated: Use github.com/aiondb/aiondb-ha/migrate.
package kinds

import (
	"context"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate"
)

// These types have moved.
//
// Deprecated: Use the same names in package migrate.
type (
	Phase   = migrate.Phase
	Program = migrate.Program
)

// These constants have moved.
//
// Deprecated: Use the same names in package migrate.
const (
	PartialSuffix = migrate.PartialSuffix
	Copying       = migrate.Copying
	Comparing     = migrate.Comparing
)

// MigrateOptions is an earlier name.
//
// Deprecated: Use [migrate.Options].
type MigrateOptions = migrate.Options

// ErrTargetExists is an earlier name.
//
// Deprecated: Use [migrate.ErrTargetExists].
var ErrTargetExists = migrate.ErrTargetExists

// All is an earlier name.
//
// Deprecated: Use [migrate.All].
func All() *logstore.Registry {
	return migrate.All(jsonlstore.WithForeignCommands(command.Normalize))
}

// BoltDB is an earlier name.
//
// Deprecated: Use [migrate.BoltDB].
func BoltDB() logstore.Kind { return named("boltdb") }

// JSONL is an earlier name.
//
// Deprecated: Use [migrate.JSONL].
func JSONL() logstore.Kind { return named("jsonl") }

// Memory is an earlier name.
//
// Deprecated: Use [migrate.Memory].
func Memory() logstore.Kind { return named("memory") }

// WAL is an earlier name.
//
// Deprecated: Use [migrate.WAL].
func WAL() logstore.Kind { return named("wal") }

func named(name string) logstore.Kind {
	kind, _ := All().Kind(name) // All has each of the four
	return kind
}

// Migrate is an earlier name.
//
// Deprecated: Use [migrate.Run].
func Migrate(ctx context.Context, from, to logstore.Location, o MigrateOptions) (logstore.CopyReport, error) {
	return migrate.Run(ctx, from, to, o)
}

// RecogniseProgram is an earlier name.
//
// Deprecated: Use [migrate.DetectProgram].
func RecogniseProgram(dir string) (Program, bool) {
	return migrate.DetectProgram(dir)
}
