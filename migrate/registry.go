package migrate

import (
	"github.com/aiondb/aiondb-ha/logstore"
)

type (
	// Kind is a kind of store that can be opened by name.
	Kind = logstore.Kind
	// Registry is an immutable set of kinds.
	Registry = logstore.Registry
	// Location is a parsed KIND:PATH.
	Location = logstore.Location
	// UnknownKindError lists the known kinds. It wraps ErrUnknownKind.
	UnknownKindError = logstore.UnknownKindError
)

// ErrUnknownKind is wrapped by *UnknownKindError.
var ErrUnknownKind = logstore.ErrUnknownKind

// NewRegistry returns a registry of kinds; see [logstore.NewRegistry].
func NewRegistry(kinds ...Kind) *Registry { return logstore.NewRegistry(kinds...) }
